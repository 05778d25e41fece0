"""A fault rule can select each message by its name, also inside an `OrderedPart`."""

from typing import get_args, get_origin

import attrs
import pytest

from actors.tracing import TraceReader
from cluster.core.log.messages import LogMessage, message_in
from cluster.core.log.relays import Relayed
from cluster.net.simulation.message_names import MESSAGE_NAMES, names_of
from cluster.redis.core.ordered import transactions
from cluster.redis.core.ordered.chunking import PART_BYTES, parts_of
from tests.chaos.kit.playing import play
from tests.core.log.kit.messages import all_messages
from tests.net.simulation.test_frame_faults import frame_of


def example_of(kind):
    empty = {field.name: 0 if field.type in (int, bool) else [] for field in attrs.fields(kind)}
    return kind(**empty | ({"outcomes": {}} if kind is transactions.AnswersAhead else {}))


def names_in(message, codec="msgpack"):
    return [names_of("OrderedPart", frame_of(x, codec=codec)) for x in parts_of(16, message)]


@pytest.mark.parametrize("codec", ["msgpack", "json"])
def test_each_ordered_message_has_its_name_whether_it_is_relayed_or_not(codec):
    of_logs = {type(each): each for each in map(message_in, all_messages())}
    assert of_logs.keys() == {*get_args(LogMessage)}
    for kind in get_args(transactions.OrderedMessage):
        if get_origin(kind) is not Relayed:
            message = of_logs.get(kind) or example_of(kind)
            [direct], [relayed] = (
                names_in(x, codec) for x in (message, Relayed("a", "b", message))
            )
            assert direct[:2] == ["OrderedPart", kind.__name__]
            assert relayed == ["OrderedPart", "Relayed", *direct[1:]]
            assert {*relayed} <= MESSAGE_NAMES


def test_only_the_first_part_of_a_large_message_has_its_name():
    outcome = transactions.TransactionOutcome(transactions.Ending.DONE, [bytes(PART_BYTES)], [])
    first, second = names_in(transactions.BatchCommitted(7, [outcome], 7))
    assert (first, second) == (["OrderedPart", "BatchCommitted"], ["OrderedPart"])


@pytest.mark.swarm
def test_a_fault_hits_each_request_that_a_trace_shows_between_nodes(tmp_path):
    faults = {}

    async def scenario(world):
        faults.update({x: world.delay("n*", "n*", 0, 0, message=x) for x in MESSAGE_NAMES})
        async with world.transactions(rate=20, sleepers=0):
            await world.sleep(1)

    play(scenario, options={"resp": "0.0.0.0:6379"}, trace=True, trace_dir=tmp_path / "run")
    sent = set()
    for path in tmp_path.glob("run/n*.trace"):
        with TraceReader(path) as records:
            sent |= {each.type for each in records if each.kind == "attempt"}
    assert {"LogAppend", "LeaderBatch", "Transaction"} <= sent <= MESSAGE_NAMES
    for name in ("LogAppend", "LogStatus", "LeaderBatch", "WriteRegister", "ReadRegister"):
        assert faults[name].frames, name
