"""The real transport: websockets over TCP or TLS."""
