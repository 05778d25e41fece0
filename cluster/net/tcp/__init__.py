"""TCP sockets: streams, listening ports, and looking up host names."""
