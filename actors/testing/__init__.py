"""Tools for testing actors.

* `run_virtual` and `@virtual`: run a test under virtual time; the same seed gives the same run.
* `Harness`: drive one behaviour, step by step, without trio.
* `Probe`: an actor that records the messages that it receives.
* `running`: run a system inside an `async with` block.
* `StuckDetector`: detect deadlocks in tests that use another clock.
"""

from actors.testing._fake_context import FakeRef, FakeReply, HarnessError, Told
from actors.testing._harness import Harness
from actors.testing._probe import Probe, running
from actors.testing._scheduler import seeded_scheduler
from actors.testing._signals import postponed_signals
from actors.testing._stuck import StuckDetector, describe_tasks
from actors.testing._virtual import (
    Deadlock,
    HorizonPassed,
    Spinning,
    TimerHandle,
    VirtualClock,
    run_virtual,
    virtual,
)

__all__ = [
    "Deadlock",
    "FakeRef",
    "FakeReply",
    "Harness",
    "HarnessError",
    "HorizonPassed",
    "Probe",
    "Spinning",
    "StuckDetector",
    "TimerHandle",
    "Told",
    "VirtualClock",
    "describe_tasks",
    "postponed_signals",
    "run_virtual",
    "running",
    "seeded_scheduler",
    "virtual",
]
