"""Diagnoses a cluster from the answers of its nodes, and suggests remedies.

`hypercache doctor` and the console query the nodes and show these findings; this package is pure
and sends no requests. `situation` combines the answers, `checks` runs the checks of the other
modules, and `advice` decides which actions are safe.
"""
