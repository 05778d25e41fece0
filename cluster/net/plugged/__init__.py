"""The adapter for a `StreamTransport` plug-in.

It wraps each stream as a `TcpStream`. TLS, websockets, limits and fault injection therefore use the
same code as over TCP, and plug-in support adds no overhead to the default path.
"""
