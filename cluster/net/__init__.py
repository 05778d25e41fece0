"""Transports: connections that carry whole frames between hosts.

`interface` defines a transport. `websocket` is the real network, built on `tcp` and `tls`;
`plugged` replaces `tcp` with a plug-in transport. `simulation` has the simulated network, and the
fault injection that also applies to real nodes started with `--chaos`. `handshake` opens a
connection on either network. Frames are opaque here, except to the handshake, to faults that
target one message type, and to the simulation's CPU cost model.
"""
