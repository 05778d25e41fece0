"""Built-in scenarios: each injects one kind of failure and checks the guarantees.

`python -m chaos run NAME` runs one in the simulation, or on real nodes with `--processes`. It also
accepts the path of your own file; see docs/chaos/scenarios.md.
"""
