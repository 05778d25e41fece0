"""A complete node: its supervision tree, how its actors find each other, and how it stops.

`node.Node` is a complete node in any environment, real or simulated; `cluster.node` runs one in a
real process. `membership_actors`, `replicator_actor`, `repair_actors` and `gateway_actors` each
make the actors of one part of the tree, and set the limits of their mailboxes; `wiring` has what
all of them need. These modules only connect the actors and decide nothing else.
"""
