"""Monitoring and administration of a cluster.

`control` answers the control topics, `http` serves the HTTP API (including keys) and the console,
and `diagnosis` has the checks of `hypercache doctor`. Neither the store nor `cluster.redis` imports
this package.
"""
