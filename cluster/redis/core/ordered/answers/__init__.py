"""Preserves the replies to writes across leader changes.

A write is executed only once, so its node must get the original reply even from a later leader.
Small replies are `stored` with the commit. Large ones are sent `ahead` of it to the waiting node.
"""
