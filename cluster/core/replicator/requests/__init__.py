"""The entry points of the core: for requests of clients, and for those of other nodes."""
