"""Transports: connections that carry whole frames between hosts.

`interface` defines them, `websocket` is the real network (over `tcp` and `tls`), `simulation` the
simulated one, and `handshake` the handshake on either. In `simulation`, `fault_rules` describes the
faults between two hosts. `frame_delivery` applies them, in the simulated network and, through
`faulty_transport`, on connections of real nodes that are started with `--chaos`. Only the handshake
looks into frames, and `frame_faults` for faults of one type of message. `plugged` puts a
transport from outside the package in the place of `tcp`.
"""
