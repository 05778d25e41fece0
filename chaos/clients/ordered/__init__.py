"""Redis clients for ordered databases.

`keys` translates appends and reads into commands, which `client` sends and records. `load`
generates the workload, `backups` reads all keys at once, and `events` subscribes to keyspace
events. `at_rest` has the operations that must succeed after the faults.
"""
