"""Reads the decisions in a node's ring buffer."""

from actors.calls import episodes_in
from cluster.services.vocabulary import VOCABULARY


def story_of(trace):
    """Return an unmerged episode for each decision that belongs to no call."""
    entries = [(each[1], trace.node, each) for each in trace.raw() if each[2] == "decision"]
    return list(episodes_in(entries, VOCABULARY))
