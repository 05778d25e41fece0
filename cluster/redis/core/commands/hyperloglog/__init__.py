"""HyperLogLog: estimates how many distinct elements were added to a string.

`sketch` is the mathematics, `encoding` the strings that Redis stores, and `commands` joins the two.
"""
