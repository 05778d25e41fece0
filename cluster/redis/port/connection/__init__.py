"""One Redis connection, from parsed commands to replies.

`checks` validates commands, and `executor` runs them in order. `subscriptions` tracks the client's
channels, and `writer` sends replies and channel messages.
"""
