"""Redis's commands on the rows of an ordered database.

`database` executes a command. One on a single key is the function of `redis.core.commands` that
ordinary databases use, too; `keys`, `elements` and `members` give it a value that lies in rows, as
`layout` describes. The other modules have the commands that need more than one key, and streams.
Each of these functions names its command by `@ON_ROWS.executes`, and `database` imports their
modules.
"""
