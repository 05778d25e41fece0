"""Finds what is wrong with a cluster, and what to do, from the answers of its nodes.

`hypercache doctor` and the console both ask the nodes and show these findings. Everything here is
pure: no questions are sent.
"""
