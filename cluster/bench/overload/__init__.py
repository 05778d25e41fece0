"""`--overload`: measures a cluster that is overloaded, or busy while one node has a fault.

`command` defines the options and runs the parts of a `plan`. `trials` measures three slowed nodes,
and `neighbours` measures one node with misbehaving clients. A separate process (`arrivals`,
controlled by `callers`) makes the `calls`, and `judging` computes the results from its records.
"""
