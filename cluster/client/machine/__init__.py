"""The client as a pure state machine: it takes events and returns actions, which drivers carry out.

A driver owns the sockets, the clock and the waiting callers. It passes each event to a
`core.ClientCore` (`submit`, `forget`, `connected`, `received`, `disconnected`, `tick`), and then
carries out its `actions`. The writer of a connection gets its messages from `flush`. Nothing here
blocks, and only one thread at a time may call it.

A module imports only modules from the lines below its own:

    core                                            passes events to the modules below
    connector   silence                             which nodes to admit | which nodes are late
    direct                                          the direct path to the owners of a key
    in_flight                                       send, bundle, retry and give up operations
    routing   output                                which node to ask | actions for drivers
    heartbeat   near_feed                           idle connections | near cache invalidations
    node_time                                       the wall clock of the nodes
    operation   statistics                          operations and their requests | counters
    coordinators                                    the coordinator of a key at LINEARIZABLE
    links   seen_stamps   trace_context             connections | stamps seen | the caller's span
    health                                          the state and rank of each node
"""
