"""The drivers that run the client's machine: one each for trio, asyncio and threads.

A module imports only modules from the lines below its own:

    trio_block                                      the `async with` block of a client on trio
    on_trio   on_asyncio   on_threads               the drivers
    plain_sockets   background   leader_followers   for on_threads: sockets | background threads
                                                    | which calling thread leads and runs
    client_connections                              the connections of every driver
    framing                                         encoding of frames
    time_check                                      asks the nodes for the time
    base   host   limits   access                   interface of a driver | clock and randomness
                                                    | limits | tls, token and route
    loops                                           which event loop runs the program
"""
