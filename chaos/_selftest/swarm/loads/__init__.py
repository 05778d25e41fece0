"""The specialized workloads of a plan, such as bursts, locks, expiring keys and overload."""
