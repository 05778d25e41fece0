"""How the answers to writes outlive the leader that has given them.

A write is executed once, so its node has to get that one answer, whoever leads. Small answers are
`stored` with the commit. Large ones travel `ahead` of it to the node that waits for them.
"""
