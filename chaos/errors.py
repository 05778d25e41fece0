"""Errors of a scenario itself, as opposed to violations that it finds in the cluster."""


class ScenarioError(Exception):
    """The scenario asks for something impossible; the message says what."""


class UnknownName(ScenarioError):
    """There is no node or client of this name."""


class NotPossible(ScenarioError):
    """The operation is not supported by this kind of world, or in its current state."""
