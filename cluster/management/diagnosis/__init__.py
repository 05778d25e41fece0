"""Finds what is wrong with a cluster, and what to do, from the answers of its nodes.

`hypercache doctor` and the console both ask the nodes and show these findings. Everything here is
pure: no questions are sent. `situation` puts the answers together, `advice` says what is safe to do
in it, and `checks` runs the checks of the other modules.
"""
