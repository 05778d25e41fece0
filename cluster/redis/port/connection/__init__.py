"""The connection of one Redis client, from its parsed commands to its answers.

`executor` executes the commands in order, once they have passed `checks`. `subscriptions` has the
channels that the client listens to. Answers and messages of channels leave through `writer`.
"""
