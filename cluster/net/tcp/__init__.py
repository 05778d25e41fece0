"""TCP streams, listening sockets and host name resolution."""
