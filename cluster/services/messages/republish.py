"""The message that a starting actor sends to catch up on the state that others publish."""

import attrs

from actors import Ref


@attrs.frozen
class Republish[News]:
    """Asks the receiver to publish its current state again.

    An actor sends this to its dependencies each time it starts, so it also catches up after a
    crash. `News` is the type of the messages that `to` then receives.
    """

    to: Ref[News]
