"""The simulated in-memory network, and fault injection for simulated and real connections.

`fault_rules` describes the faults between two hosts, and `frame_delivery` applies them.
`faulty_transport` adds the same faults to the connections of a real node.
"""
