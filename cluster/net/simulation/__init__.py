"""The simulated network in memory, and faults for it and for real connections."""
