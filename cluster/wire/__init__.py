"""The wire protocol: messages, frames, the handshake and control requests.

`messages` lists every message with its tag, and `codec` encodes and decodes frames. `handshake` and
`control` define the messages of those two exchanges. Nothing here does I/O or reads a clock;
`cluster.net` carries the frames.
"""
