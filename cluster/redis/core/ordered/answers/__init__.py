"""Preserves the replies to writes across leader changes.

A write is executed only once, so the node that sent it must get the original reply even from a
later leader. Small replies are `stored` with the commit. Large ones are sent to the waiting node
`ahead` of the commit.
"""
