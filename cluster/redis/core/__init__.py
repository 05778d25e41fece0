"""The rules of the Redis wing. They are as pure as those in `cluster.core`.

`commands` has the commands on one key, and `ordered` the ordered databases.
"""
