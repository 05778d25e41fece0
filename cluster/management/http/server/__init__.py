"""An HTTP server for trio: HTTP/1.1 and HTTP/2 on one port, for one ASGI application.

`h11` and `h2` implement the protocols without I/O. This package adds the sockets, tasks and time
limits. An error on a connection ends that connection and nothing else. No scope is shielded, so a
stop never exceeds its time limits.

    server.py    accepts, counts, limits and ends connections
    http_connection.py      one connection: its bytes, and how long it may be silent
    http1.py     requests of HTTP/1.1 and 1.0, one after the other
    http2.py     requests of HTTP/2, side by side
    goaway.py    handles clients that close an HTTP/2 connection
    http_exchange.py  one request and its answer, as the application sees them
"""
