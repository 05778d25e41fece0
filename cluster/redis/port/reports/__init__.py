"""What the Redis ports tell about themselves: to programs that ask, and to operators."""
