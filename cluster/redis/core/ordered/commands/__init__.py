"""Redis commands on the rows of an ordered database.

`database` executes a command. Single-key commands reuse the functions in `redis.core.commands`;
`keys`, `elements` and `members` adapt them to values stored in rows, as `layout` describes. The
other modules implement multi-key commands and streams. Their functions register with
`@ON_ROWS.executes` when `database` imports them.
"""
