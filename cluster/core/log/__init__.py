"""The log of an ordered database: its entries, messages and register. See `replicating`."""
