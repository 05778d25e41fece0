"""The explorer, which searches for races in the real cores; see docs/internals/explorer.md.

A `world` has nodes and clients without actors, codec or real clocks, and runs the steps of a
`schedule`. `history` and `invariants` check the result. In the `search`, an `adversary` picks
random `moves`. Schedules that reach rare `situations` are used as new starting points.
"""
