"""The client as a pure state machine: it takes events and returns actions for a driver.

A driver owns the sockets, the clock and the waiting callers. It passes each event to a
`core.ClientCore` (`submit`, `forget`, `connected`, `received`, `disconnected`, `tick`), and then
performs the core's `actions`. A connection's writer gets its messages from `flush`. Nothing here
blocks, and only one thread at a time may call the core.

Each module imports only those listed below it:

    core                     dispatches events to the modules below
    connector, probing       opens connections; detects late and silent nodes
    direct                   the direct path to a key's owners
    in_flight                sends, bundles, retries and fails operations
    routing, output          chooses the node to ask; defines the actions for drivers
    heartbeat, near_feed     checks idle connections; handles near cache invalidations
    kept_leases              asks nodes to renew locks while the process is stalled
    call_log, node_time      picks the calls to report; tracks the nodes' wall clock
    operation, statistics    operations and their requests; counters
    coordinators             chooses a key's coordinator at LINEARIZABLE
    links, seen_stamps       addresses to dial; the newest stamps that the session has seen
    trace_context            the caller's OpenTelemetry span
    health                   the state and rank of each node
"""
