"""Errors of a scenario itself, as opposed to violations that it finds in the cluster."""


class ScenarioError(Exception):
    """The scenario asks for something impossible; the message says what."""


class UnknownName(ScenarioError):
    """There is no node or client of this name."""


class NotPossible(ScenarioError):
    """The operation is not supported by this kind of world, or in its current state."""


class SimulationWarning(UserWarning):
    """A simulated test has passed, but may not have tested what its author intended.

    It fails the test only under a filter that names it: `error::chaos.SimulationWarning`.
    """
