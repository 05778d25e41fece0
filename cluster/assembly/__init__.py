"""Assembles a node: its supervision tree, the wiring between its actors, and its shutdown.

`node.Node` runs in any environment, real or simulated. `boots` adds the ports and files of a real
machine, and `cluster.node` runs it as a process. The `*_actor` and `*_actors` modules each build
one part of the tree and set its mailbox limits, using the shared objects in `wiring`. Protocol
logic belongs in `cluster.core`, not here.
"""
