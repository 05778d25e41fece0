"""The trio, asyncio and thread drivers, which do the I/O for the client's state machine.

Each module imports only those listed below it:

    trio_block                         the `async with` block of a trio client
    on_trio, on_asyncio, on_threads    the drivers
    plain_sockets, background          sockets and background threads for `on_threads`
    leader_followers                   decides which calling thread does the I/O
    client_connections                 connection handling shared by all drivers
    framing                            encodes frames
    time_check                         asks the nodes for the time
    base, limits                       the driver interface and common limits
    host                               the clock and randomness without trio
    access                             the TLS, token and route arguments of `connect`
    loops                              detects the running event loop
"""
