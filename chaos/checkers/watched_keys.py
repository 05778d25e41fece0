"""`Cache.watch` shows no state twice in a row, and ends up with the last one.

Its states are also reads in the history, so the other checkers find one that goes back.
"""

from collections.abc import Sequence
from itertools import pairwise

from chaos.history.violation import WATCHED_KEYS, Violation


def check(key: str, shown: Sequence[str], last: str, at_s: float) -> list[Violation]:
    """Compare the states that a watch has shown with the one that a read has just returned."""
    texts = [f"showed {one} twice in a row" for one, other in pairwise(shown) if one == other]
    if last not in shown[-1:]:
        texts.append(f"still shows {shown[-1] if shown else 'nothing'}, and a read returns {last}")
    return [Violation(WATCHED_KEYS, f"a watch of {key} {text}.", key, at_s) for text in texts[:1]]
