"""The adapter for a `StreamTransport` from outside the package.

Each of its streams becomes a `TcpStream`. So TLS, websockets, limits and injected faults are the
same code as over TCP, and the default path has no step for plug-ins.
"""
