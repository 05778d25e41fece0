"""The rules of anti-entropy: when to compare copies with other owners, and what to repair."""
