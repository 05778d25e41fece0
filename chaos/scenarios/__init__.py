"""Built-in scenarios, which check the guarantees under faults, overload and ring changes.

`python -m chaos run NAME` runs one in the simulation, or on real nodes with `--processes`. The
command also accepts the path of your own file; see docs/chaos/scenarios.md.
"""
