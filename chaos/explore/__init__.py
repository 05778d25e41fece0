"""The explorer: searches schedules of the real cores for races; see docs/internals/explorer.md.

A `world` has nodes and clients without actors, codec or clocks, and plays the steps of a
`schedule`. `history` and `invariants` judge it. `search` lets an `adversary` draw `moves`, guided
by `situations`.
"""
