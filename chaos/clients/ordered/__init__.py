"""Redis clients of ordered databases.

`keys` turns appends and reads into commands, `client` sends and records them, `load` draws what
clients do while faults strike, `backups` reads all keys at once, `events` listens to keyspace
events, and `at_rest` is what has to work afterwards.
"""
