"""An HTTP server for trio: HTTP/1.1 and HTTP/2 on one port, for one ASGI application.

`h11` and `h2` implement the protocols without I/O. This package adds the sockets, tasks and
timeouts. An error on a connection closes only that connection. No cancel scope is shielded, so a
shutdown never exceeds its time limit.

    server             accepts, counts, limits and closes connections
    http_connection    the I/O and idle timeout of one connection
    http1              HTTP/1.1 and 1.0 requests, one at a time
    http2              concurrent HTTP/2 requests
    goaway             handles clients that close an HTTP/2 connection
    http_exchange      one request and its response, as the application sees them
"""
