"""Redis transactions: MULTI, EXEC and WATCH.

`commands` holds the transaction of one connection, and `watches` its watched keys. At EXEC, `plan`
groups the commands by key, without I/O, and `execution` reads and writes these keys.
"""
