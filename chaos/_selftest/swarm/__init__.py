"""The swarm: many short runs with random faults, each from its own seed.

`draw` generates a plan from a seed, and `play` runs it in the simulation. `trials` then checks for
unnecessary evictions, errors and waits, and `judge` turns the run into a result. `pool` runs plans
in parallel, `shrink` minimizes a failing plan, and `sometimes` reports rare paths that no run took.
`command` is `python -m chaos swarm`.
"""
