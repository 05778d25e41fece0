"""State and helpers shared by the parts of a coordinator, such as settings, counters and output."""
