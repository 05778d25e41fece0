"""The replicator's internal messages keep the names that released traces show."""

from typing import get_args

from cluster.services.replicator.internal_messages import InternalMessage

TRACED_NAMES = {
    *("_Tick", "_AnswerDue", "_Answer", "_Calm", "_Build", "_News", "_CheckNeed", "_WaitOver"),
    *("_Expire", "Evict", "_Report", "_Purge", "_FreeDropped", "_PassOnStrays", "_Tell", "_Gone"),
}


def test_each_message_has_its_own_name_and_no_traced_name_is_lost():
    names = [each.__name__ for each in get_args(InternalMessage)]
    assert len(set(names)) == len(names), "timers are keyed by these names"
    assert set(names) >= TRACED_NAMES
