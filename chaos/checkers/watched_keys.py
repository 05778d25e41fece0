"""`Cache.watch` shows no state twice in a row, and ends up with the last one.

Its states are also reads in the history, so the other checkers find one that goes back.
"""

from collections.abc import Sequence
from itertools import pairwise

from chaos.history.violation import WATCHED_KEYS, Violation


def check(key: str, shown: Sequence[str], last: str, at_s: float) -> list[Violation]:
    """Compare the states that a watch has shown with the one that a read has just returned."""
    repeated = [state for state, following in pairwise(shown) if state == following]
    if repeated:
        text = f"showed {repeated[0]} twice in a row"
    elif not shown or shown[-1] != last:
        text = f"still shows {shown[-1] if shown else 'nothing'}, and a read returns {last}"
    else:
        return []
    return [Violation(WATCHED_KEYS, f"a watch of {key} {text}.", key, at_s)]
