"""The records of slow and failed calls, which stay in memory after the ring has lost them."""
