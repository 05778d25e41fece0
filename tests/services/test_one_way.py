"""The actors of a node do each thing in one way; `docs/internals/actors.md` lists these ways."""

import re
from functools import cache
from pathlib import Path

import pytest

CLUSTER = Path(__file__).parents[2] / "cluster"

# By rule: what bypasses it, an example of that, and the only files that may have it.
RULES = {
    "send by the ref": (r"ctx\.(tell|ask)\(", "ctx.tell(peers, news)", set()),
    "leave the cause to the runtime": (
        r"\.(tell|tell_control|hand_over|ask)\(.*cause=ctx",
        "peers.tell(news, cause=ctx.message_id)",
        set(),
    ),
    "answer so that mypy checks it": (r"ctx\.(reply|take_reply)\(", "ctx.reply(1)", set()),
    "type each context": (r"Context\[Any\]", "ctx: Context[Any]", set()),
    "set timers by Timer": (
        r"ctx\.(set|cancel)_timer\(",
        "ctx.set_timer('dial', 1.0, dial)",
        {"services/timer.py"},
    ),
    "hand messages over to a link": (
        r"link\.tell|\.tell(_control)?\(\s*Outgoing",
        "up.link.tell_control(outgoing)",
        set(),
    ),
    "find the link by FollowedPeers": (
        r"link\.hand_over\(|\.hand_over\(\s*Outgoing",
        "up.link.hand_over(outgoing)",
        {
            "services/subscriptions.py",
            # These two make `PeerUp`, so they send before there is one.
            "services/peers/peers.py",
            "services/failure_detector/failure_detector.py",
            # The Redis port gets its links with `MembersChanged` and `ChannelsHeard`.
            "redis/channels.py",
            "redis/port/publisher.py",
        },
    ),
    "end a client's session by tell_gone": (
        r"\.tell\w*\(\s*ClientGone",
        "replicator.tell_control(ClientGone(session, connection))",
        set(),
    ),
    "ask for the ring by FollowedRing": (
        r"ring_keeper\.tell\w*\(\s*Republish",
        "refs.ring_keeper.tell_control(Republish(ctx.ref))",
        {"services/subscriptions.py"},
    ),
}


@cache
def sources():
    """By path below `cluster/`: the text of each module that knows of actors."""
    texts = {
        path.relative_to(CLUSTER).as_posix(): path.read_text() for path in CLUSTER.rglob("*.py")
    }
    return {
        name: text
        for name, text in texts.items()
        if "from actors" in text or "cluster.services" in text
    }


@pytest.mark.parametrize(("bypass", "example", "allowed"), RULES.values(), ids=RULES)
def test_no_actor_has_a_way_of_its_own(bypass, example, allowed):
    assert re.search(bypass, example)
    assert {name for name, text in sources().items() if re.search(bypass, text)} == allowed


def test_each_actor_that_is_told_the_ring_follows_it():
    followers = {name: text for name, text in sources().items() if "case RingChanged(" in text}
    assert followers
    assert [name for name, text in followers.items() if "ring.subscribe(" not in text] == []


def test_each_timer_that_goes_by_its_due_time_learns_that_it_has_fired():
    """Otherwise it would count as set for ever, and never fire again."""
    timers = [
        (name, timer, text)
        for name, text in sources().items()
        for timer in re.findall(r"(self\.\w+): Final = Timer\(", text)
        if f"{timer}.set" in text or f"{timer}.due" in text
    ]
    assert timers
    assert [(name, timer) for name, timer, text in timers if f"{timer}.fired()" not in text] == []


def test_the_shell_of_the_replicator_changes_its_cores_by_their_methods():
    """Only the times and replies of each batch are assigned: calls would cost every request."""
    assigned = {
        field
        for name, text in sources().items()
        if name.startswith("services/replicator/")
        for field in re.findall(r"self\.(\w+\.[\w.]+) = ", text)
    }
    assert assigned == {"_time.now", "_time.wall_ms", "_output.replies"}
