"""`--overload`: what a cluster does beyond its capacity, and with a node in trouble below it.

`command` has the options and runs the parts of a `plan`. `trials` measures three slowed nodes, and
`neighbours` one node with badly behaved clients. The load comes from a process of its own
(`arrivals`, controlled by `callers`), which makes the `calls` of one kind. `judging` turns its
records into figures.
"""
