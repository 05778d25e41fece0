"""`--overload`: measures an overloaded cluster, and a busy one in which a node has a fault.

`command` defines the options and runs the parts of a `plan`. `trials` measures three slowed nodes,
and `neighbours` one node with misbehaving clients. A separate process (`arrivals`, controlled by
`callers`) makes the `calls`, and `judging` computes the results from its records.
"""
