"""The swarm: many short random runs of a small cluster, each from its own seed.

`draw` makes a plan from a seed, `play` plays it in a simulated world, `trials` tries at its end
whether the cluster is useful, and `judge` turns the run into a result. `pool` plays many plans on
all cores, `shrink` reduces a failing plan to the parts that matter, `sometimes` reports rare paths
that no run has taken, and `command` is `python -m chaos swarm`.
"""
