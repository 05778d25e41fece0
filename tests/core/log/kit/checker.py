"""Checks the answers of a toy world against the order of writes that its final rows record."""

from tests.core.log.kit.tables import rows_of
from tests.core.log.kit.toy import ORDER
from tests.core.log.kit.world import DATABASE


def check_history(history, rows):
    """Check that operations are linearizable, and that they have led to these rows."""
    order = [token for key, token in rows.items() if key.startswith(ORDER)]
    writes = {each.token: each for each in history if each.token}
    assert len({*order}) == len(order), "a write took effect twice"
    states = [{}]
    for token in order:
        states.append(states[-1] | {writes[token].key: writes[token].value})
    answered = [each for each in history if each.answer]
    for each in answered:
        number = each.answer[0]
        assert not each.token or order[number : number + 1] == [each.token], "a commit was lost"
    for each in answered:
        number, value = each.answer
        assert number < len(states), "a read saw a write that was lost"
        assert value == states[number].get(each.key), "a value is wrong"
        known = [x.answer[0] + bool(x.token) for x in answered if x.ended < each.began]
        assert number >= max(known, default=0), "an answer is stale"
    values = {key: value for key, value in rows.items() if not key.startswith(ORDER)}
    assert values == {key: x for key, x in states[-1].items() if x is not None}, "a value is wrong"


def check_copies(world, leaders):
    """Check that all owners have the same rows, and that no other node but a leader has any."""
    logs = {name: each.get(DATABASE) for name, each in world.logs.items()}
    tables = {name: log.table for name, log in logs.items() if log and log.origin}
    assert tables.keys() >= {*world.owners.everyone}, "an owner has no rows"
    assert tables.keys() <= {*world.owners.everyone, *leaders}, "a former owner has rows"
    first, *others = map(rows_of, tables.values())
    assert all(each == first for each in others), "the owners have different rows"
    assert not world.log_events["ROWS_DIFFER"], "the owners had different rows"


def check(world):
    """Check a toy world that has settled."""
    leader = world.leaders()[-1]
    check_history(world.history, world.rows(leader))
    check_copies(world, [leader])
    assert not {"POSSIBLE_LOSS", "LOST"} & {*world.log_events}, "a loss was reported"
