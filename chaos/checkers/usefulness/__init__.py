"""Checkers of usefulness: a store that evicts, refuses or waits without need breaks no other rule.

The swarm gives them their input, by the trials of `chaos.swarm.trials`.
"""
