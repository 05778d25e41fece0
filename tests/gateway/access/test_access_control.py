"""Access control: accepted and refused credentials, log lines, and waiting times.

The identities of `known()` have their names as tokens. "reader", "writer" and "admin" have one
scope each, and "all" has all three; so has "some", but only for keys that begin with `own:`. The
argument of `client_hello` is the id of a session.
"""

import threading
from contextlib import ExitStack

import attrs
import pytest
import trio
from loguru import logger

from actors.testing import virtual
from cluster.core.identity.attempts import ATTEMPT_S, FREE_ATTEMPTS
from cluster.core.identity.proofs import TOKEN_CHARS_MAX, key_of
from cluster.core.messages.invalidations import Changed, Follow
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.telemetry.metrics import Counter
from cluster.errors import ConnectionLost, Forbidden, HandshakeRefused, Unauthorized, Unavailable
from cluster.gateway.access import token_verifier
from cluster.gateway.access.identity_file import IdentityFile
from cluster.gateway.access.token_verifier import (
    QUESTIONS_MAX,
    QUESTIONS_OF_PLACE_MAX,
    VERIFIED_AT_ONCE_MAX,
    Questions,
)
from cluster.gateway.websocket.client_writer import NO_REQUEST
from cluster.gateway.websocket.connected_principals import PEER_DISCONNECT_PAUSE_S, SESSION_TAKEN
from cluster.gateway.websocket.graceful_close import ANSWERED_MAX_S
from cluster.gateway.websocket.session_owners import GONE_MAX, REMEMBERED_S, SessionOwners
from cluster.net.handshake import dial_handshake
from cluster.services.messages.front_door import Replies, SendInvalidations
from cluster.services.messages.replicator import ClientBatch, Followed
from cluster.wire.credentials import NodeCredential, TokenCredential
from cluster.wire.handshake import client_hello
from tests.gateway.kit.door_world import CODEC, NOBODY, client, front_door, local, peer, write
from tests.gateway.kit.identities import SECRET, known, rules
from tests.gateway.websocket.test_graceful_close import rest_of
from tests.management.http.test_actor import served


@pytest.fixture
def log():
    lines = []
    handler = logger.add(
        lambda message: lines.append((message.record["message"], message.record["extra"]))
    )
    yield lines
    logger.remove(handler)


def nonce(numbers=iter(range(1000))):  # noqa: B008 - one for all tests
    return next(numbers).to_bytes(32, "big")


def with_token(token):
    return TokenCredential(nonce, token)


def with_secret(secret):
    return NodeCredential(nonce, lambda: [key_of(secret)], lambda: False)


@pytest.mark.slow
@virtual()
async def test_a_client_may_do_what_its_scopes_say():
    async with (
        front_door(known()) as world,
        world.dial("client", client_hello(7), with_token("reader")) as caller,
    ):
        await caller.send(write(1))
        [refused] = await caller.receive()
        assert isinstance(refused, Refused)
        assert (refused.request_id, refused.code) == (1, FailureCode.FORBIDDEN)
        assert all(each in refused.message for each in ("reader", "write"))
        await trio.sleep(0.1)
        assert world.told(world.replicator, ClientBatch) == []


@virtual()
async def test_only_a_client_that_may_read_all_keys_can_follow_changes():
    """`Follow` has a bitmap of partitions. For other clients the replicator gets an empty one."""
    async with front_door(known()) as world:
        for number, (who, hears) in enumerate(
            {"reader": True, "writer": False, "some": False}.items()
        ):
            async with world.dial(
                f"client-{number}", client_hello(number), with_token(who)
            ) as caller:
                await caller.send(Follow(b"\x01"))
                await trio.sleep(0.1)
            [followed] = world.told(world.replicator, Followed)
            assert followed.partitions == (b"\x01" if hears else b"")
            world.replicator.messages.clear()


@virtual()
async def test_a_node_keeps_only_leases_that_their_client_may_renew():
    async with front_door(known()) as world:
        for number, who in enumerate(("reader", "writer", "some")):
            async with world.dial(f"c{number}", client_hello(number), with_token(who)) as caller:
                await caller.send(KeepLease(b"foreign", b"owner", 5000))
                await caller.send(KeepLease(b"own:job", b"owner", 5000))
                await trio.sleep(1.5)
        await trio.sleep(5)
        [batch] = world.told(world.replicator, ClientBatch)
        assert batch.requests[-1].keys == [b"own:job"]
        assert len(batch.requests) == 2, "a `Settled` and one read"


@virtual()
async def test_an_unknown_client_or_peer_is_refused_as_unauthorized():
    async with front_door(known()) as world:
        for number, credential in enumerate(
            (None, with_token(None), with_token("wrong"), with_token(""))
        ):
            with pytest.raises(Unauthorized) as caught:
                async with world.dial(f"client-{number}", client_hello(7), credential):
                    pass
            assert "n1" not in str(caught.value).replace("n1:7946", "")
        for number, credential in enumerate((None, with_secret("x" * 32))):
            with pytest.raises(Unauthorized, match="secret"):
                async with world.dial(
                    f"peer-{number}", local("peer:1", "n2", 5).hello(), credential
                ):
                    pass
        async with world.dial("peer", local("peer:1", "n2", 5).hello(), with_secret(SECRET)) as n2:
            assert n2.welcome.node_id == "n1"


@virtual()
async def test_a_node_with_a_secret_takes_no_node_without():
    async with front_door() as world:
        with pytest.raises(HandshakeRefused, match="did not ask for the secret"):
            async with world.dial("peer", local("peer:1", "n2", 5).hello(), with_secret(SECRET)):
                pass


@virtual()
async def test_without_identities_releases_that_know_none_get_in():
    async with front_door() as world, client(world) as old, peer(world) as node:
        assert (old.welcome.seal, node.welcome.seal) == (b"", b"")


@pytest.mark.slow
@virtual()
async def test_a_session_cannot_be_resumed_by_another_identity():
    more = '[anonymous]\nscopes = ["read"]'
    async with front_door(known(more=more)) as world:

        async def comes_in(host, session, who):
            try:
                async with world.dial(host, client_hello(session), with_token(who)):
                    return True
            except HandshakeRefused as refusal:
                return SESSION_TAKEN not in str(refusal)

        async with world.dial("a", client_hello(7), with_token("reader")):
            assert not await comes_in("b", 7, "writer")
            assert await comes_in("c", 7, "reader")
        assert not await comes_in("d", 7, "writer")
        assert not await comes_in("e", 7, None)
        assert await comes_in("f", 7, "reader")
        assert await comes_in("g", 8, None)
        assert await comes_in("h", 8, "writer")  # now it identifies itself
        assert not await comes_in("i", 8, "reader")
        await trio.sleep(REMEMBERED_S)
        assert await comes_in("j", 9, "reader")
        assert await comes_in("k", 7, "writer")


@virtual()
async def test_a_client_whose_token_was_replaced_goes_on_with_its_session():
    identities = known("reader", "writer", "some")
    async with front_door(identities) as world:

        async def comes_in(host, who):
            try:
                async with world.dial(host, client_hello(7), with_token(who)):
                    return True
            except HandshakeRefused as refusal:
                return SESSION_TAKEN not in str(refusal)

        assert await comes_in("a", "writer")
        assert not await comes_in("b", "some"), "it may write some keys only"
        identities.authority.put_in_force(rules("reader", "some", "all"))
        assert await comes_in("c", "some"), "the former identity was removed"
        assert await comes_in("d", "all"), "it may do more"
        assert not await comes_in("e", "reader")
        await trio.sleep(REMEMBERED_S)
        assert await comes_in("f", "reader"), "nobody else has come or gone since"


@virtual()
async def test_a_client_goes_on_with_a_token_that_may_do_less_and_nobody_else_does():
    tokens = ["all"]
    itself = with_token(lambda: tokens[-1])
    async with front_door(known()) as world:
        async with world.dial("a", client_hello(7), itself):
            pass
        tokens.append("reader")
        for number in range(2):
            async with world.dial(f"b-{number}", client_hello(7), itself) as caller:
                await caller.send(write(1))
                [refused] = await caller.receive()
                assert refused.code is FailureCode.FORBIDDEN, "it may do what the new one may"
            for who in ("reader", "writer"):  # who has heard the number of the session
                with pytest.raises(HandshakeRefused, match="session belongs to another identity"):
                    async with world.dial(f"{who}-{number}", client_hello(7), with_token(who)):
                        pass


@virtual()
async def test_an_identity_cannot_resume_a_session_that_another_has_taken_over():
    stranger, itself = with_token("reader"), with_token("all")
    async with front_door(known()) as world:
        for host, who in (("a", stranger), ("b", itself)):
            async with world.dial(host, client_hello(7), who):
                pass
        with pytest.raises(HandshakeRefused, match="session belongs to another identity"):
            async with world.dial("c", client_hello(7), stranger):
                pass


@virtual()
async def test_a_session_stays_its_clients_when_the_token_that_it_began_with_is_taken_out():
    tokens = ["all"]
    itself = with_token(lambda: tokens[-1])
    identities = known()
    async with front_door(identities) as world:
        async with world.dial("a", client_hello(7), itself):
            pass
        tokens.append("reader")
        async with world.dial("b", client_hello(7), itself):
            identities.authority.put_in_force(rules("reader", "writer"))
            with pytest.raises(HandshakeRefused, match="session belongs to another identity"):
                async with world.dial("c", client_hello(7), with_token("writer")):
                    pass
        async with world.dial("d", client_hello(7), itself):
            pass


@pytest.mark.slow
def test_sessions_that_are_over_are_not_remembered_for_ever():
    owners = SessionOwners()
    for number in range(GONE_MAX + 10):
        assert owners.come(number, None, 0.0)
        owners.leave(number, 0.0)
    assert len(owners) == GONE_MAX
    assert owners.come(-1, None, REMEMBERED_S)
    assert len(owners) == 1


@virtual()
async def test_nodes_without_a_secret_are_let_in_for_the_time_of_a_change_and_then_ended():
    identities = known()
    identities.authority.put_in_force(attrs.evolve(rules(), admits_old_peers=True))
    async with front_door(identities) as world, peer(world) as old:
        assert old.welcome.node_id == "n1"
        identities.authority.put_in_force(rules())
        with pytest.raises(ConnectionLost, match="secret"):
            await old.receive()


@virtual()
async def test_a_client_without_a_nonce_has_only_the_anonymous_permissions():
    more = '[anonymous]\nscopes = ["read"]'
    async with front_door(known(more=more)) as world, client(world) as old:
        await old.send(write(1))
        [refused] = await old.receive()
        assert refused.code is FailureCode.FORBIDDEN


@virtual()
async def test_a_client_gets_no_more_invalidations_once_its_read_access_shrinks():
    identities = known("reader")
    async with (
        front_door(identities) as world,
        world.dial("a", client_hello(1), with_token("reader")) as caller,
    ):
        await caller.send(Follow(b"\x01"))
        await trio.sleep(0.1)
        [followed] = world.told(world.replicator, Followed)
        followed.session.tell(SendInvalidations(Changed(1, b"12345678")))
        assert await caller.receive() == [Changed(1, b"12345678")]
        prefixed = rules("reader").tokens.items()
        fewer = {
            hint: attrs.evolve(rule, identity=attrs.evolve(rule.identity, key_prefixes=(b"own:",)))
            for hint, rule in prefixed
        }
        identities.authority.put_in_force(attrs.evolve(rules("reader"), tokens=fewer))
        followed.session.tell(SendInvalidations(Changed(2, b"12345678")))
        assert await caller.receive() == [Changed(0, b"")], "number 0 ends the invalidations"


@virtual()
async def test_rules_that_change_while_some_are_ended_hold_for_all():
    """A client that does not leave, or the pause after ending a node's connection, delays no
    other.
    """
    identities = known("reader", "writer")
    async with (
        front_door(identities) as world,
        world.dial("peer", local("peer:1", "n2", 5).hello(), with_secret(SECRET)) as node,
        world.dial("a", client_hello(1), with_token("reader")) as first,
        world.dial("b", client_hello(2), with_token("writer")) as second,
    ):
        other = "f" * 32
        identities.authority.put_in_force(rules("reader", "writer", secrets=other))
        await trio.sleep(PEER_DISCONNECT_PAUSE_S / 2)
        with pytest.raises(ConnectionLost, match="secret"):
            await node.receive()
        identities.authority.put_in_force(rules("admin", secrets=other))
        for gone in (first, second):
            await assert_revoked(gone)


@virtual()
async def test_rules_that_change_end_connections_and_no_others():
    identities = known("reader", "writer")
    async with (
        front_door(identities) as world,
        world.dial("a", client_hello(1), with_token("reader")) as gone,
        world.dial("b", client_hello(2), with_token("writer")) as stays,
    ):
        identities.authority.put_in_force(rules("writer"))
        await assert_revoked(gone)
        await stays.send(write(1))
        await trio.sleep(0.1)
        assert len(world.told(world.replicator, ClientBatch)) == 1


async def assert_revoked(caller, *answers):
    """Check that a client gets these answers, then the reason why its connection ends."""
    messages, ending = await rest_of(caller)
    assert tuple(messages[:-1]) == answers
    assert messages[-1].request_id == NO_REQUEST
    assert "unknown token" in messages[-1].message
    assert "1008" in ending
    assert "unknown token" in ending


@virtual()
async def test_a_revoked_client_gets_pending_replies_but_no_new_request_is_read():
    identities = known("writer")
    async with (
        front_door(identities) as world,
        world.dial("a", client_hello(1), with_token("writer")) as caller,
    ):
        await caller.send(write(1))
        batch = await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        identities.authority.put_in_force(rules("reader"))
        await trio.sleep(0.1)
        await caller.send(write(2))
        await trio.sleep(ANSWERED_MAX_S / 2)
        answer = Refused(1, FailureCode.TIMEOUT, "late")
        batch.reply_to.tell(Replies(NOBODY, [answer]))
        await assert_revoked(caller, answer)
        assert len(world.told(world.replicator, ClientBatch)) == 1


@virtual()
async def test_nothing_is_said_of_what_has_no_answer_soon_after_somebody_was_taken_out():
    identities = known("writer")
    async with (
        front_door(identities) as world,
        world.dial("a", client_hello(1), with_token("writer")) as caller,
    ):
        await caller.send(write(1))
        await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        identities.authority.put_in_force(rules("reader"))
        began = trio.current_time()
        messages, ending = await rest_of(caller)
        assert messages == []
        assert "unknown token" in ending
        assert trio.current_time() - began == pytest.approx(ANSWERED_MAX_S, abs=0.1)


@virtual()
async def test_answers_to_an_earlier_connection_stand_for_none_of_this_one():
    """Otherwise a write under way would be reported as unread, and executed twice."""
    identities, itself = known("writer"), with_token("writer")
    async with front_door(identities) as world:
        async with world.dial("a", client_hello(1), itself) as caller:
            await caller.send(write(1))
            await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        world.replicator.messages.clear()
        async with world.dial("b", client_hello(1), itself) as caller:
            await caller.send(write(2))
            batch = await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
            answer = Refused(1, FailureCode.TIMEOUT, "late")
            batch.reply_to.tell(Replies(NOBODY, [answer]))
            await trio.sleep(0.1)
            identities.authority.put_in_force(rules("reader"))
            messages, ending = await rest_of(caller)
            assert messages == [answer]
            assert "unknown token" in ending


async def test_a_node_that_checks_no_tokens_refuses_a_bearer_token():
    async with served() as (_, get):
        bearer = "Authorization: Bearer web\r\n"
        reply = await get("/v1/cache/k", "PUT", bearer, b"private")
        assert reply.status == 401
        assert "--auth-file" in reply.json["message"]
        assert (await get("/healthz", headers=bearer)).status == 200
        for_a_proxy = "Authorization: Basic dTpw\r\n"
        assert (await get("/dist/status", headers=for_a_proxy)).status == 200


@pytest.mark.slow
async def test_attempts_are_limited_and_a_token_that_is_right_gets_in_all_the_same():
    async with served(identities=known()) as (node, get):

        async def status(token):
            return await get("/dist/status", headers=f"Authorization: Bearer {token}\r\n")

        for _ in range(FREE_ATTEMPTS):
            assert (await status("wrong")).status == 401
        late = await status("wrong")
        assert late.status == 429
        assert 1 <= int(late.headers["retry-after"]) <= ATTEMPT_S  # of which some may have passed
        assert (await status("reader")).status == 200
        reply = await get("/dist/status")
        assert (reply.status, reply.headers["www-authenticate"]) == (
            401,
            'bearer realm="hypercache"',
        )
        families = {each.name: each for each in node.registry.families()}
        counted = families["hypercache_dist_identity_refusals_total"]
        assert counted.labels("unknown").value == FREE_ATTEMPTS + 1
        assert counted.labels("too_many").value == 1


@pytest.mark.slow
async def test_orders_and_refusals_are_written_down_without_keys_and_tokens(log):
    async with served(identities=known()) as (_, get):
        for who, path, method in (
            ("all", "/dist/drain", "POST"),
            ("reader", "/dist/drain", "POST"),
            ("reader", "/v1/cache/a-key", "PUT"),
            ("a-token", "/metrics", "GET"),
            ("all", "/metrics", "GET"),
        ):
            await get(path, method, f"Authorization: Bearer {who}\r\n", b"{}")
    lines = [(extra["audit"], extra["who"], extra["what"]) for _, extra in log if "audit" in extra]
    assert lines == [
        ("allowed", "all", "drain"),
        ("refused", "reader", "drain"),
        ("refused", "reader", "PUT /v1/cache/{key}"),
        ("refused", "unknown", "log in"),
    ]
    assert all(extra["source"].startswith("127.0.0.1:") for _, extra in log if "audit" in extra)
    assert not any(secret in str(log) for secret in ("a-key", "a-token"))


@pytest.mark.slow
async def test_an_order_names_the_trace_that_it_is_part_of(log):
    trace_id = "0af7651916cd43dd8448eb211c80319c"
    traced = f"traceparent: 00-{trace_id}-b7ad6b7169203331-01\r\n"
    async with served(identities=known()) as (_, get):
        for headers in (traced, ""):
            await get("/dist/drain", "POST", f"Authorization: Bearer all\r\n{headers}", b"{}")
    ids = [extra.get("trace_id") for _, extra in log if "audit" in extra]
    assert ids == [trace_id, None]


async def test_a_revoked_client_receives_no_more_events():
    identities = known("reader")
    async with served(identities=identities) as (node, get), trio.open_nursery() as nursery:
        replies = []

        async def listen():
            headers = "Authorization: Bearer reader\r\n"
            replies.append(await get("/cluster/events", headers=headers))

        nursery.start_soon(listen)
        node.control.events.add(1, "ring", "n1", "before")
        while not node.control.events._listeners:  # noqa: ASYNC110 - it is on its way
            await trio.sleep(0.01)
        identities.authority.put_in_force(rules("writer"))
        node.control.events.add(2, "ring", "n1", "after")
    assert b"before" in replies[0].body
    assert b"after" not in replies[0].body


@pytest.mark.slow
async def test_a_wrong_token_is_logged_separately_from_a_missing_one(log):
    async with served(identities=known()) as (_, get):
        for headers in ("", "", "Authorization: Bearer wrong\r\n", "Authorization: Bearer bad\r\n"):
            assert (await get("/metrics", headers=headers)).status == 401
    said = [text for text, extra in log if "audit" in extra]
    assert ["--token" in each for each in said] == [True, False]
    assert "unknown token" in said[1]


@pytest.mark.slow
async def test_strangers_are_not_told_why_a_node_does_not_serve(log):
    async with served(identities=known()) as (node, get):
        node.control.events.end()
        stranger = await get("/readyz")
        assert stranger.status == 503
        assert "stopping" not in stranger.json["message"]
        assert not any("audit" in extra for _, extra in log), "health checks are no attempts"
        friend = await get("/readyz", headers="Authorization: Bearer reader\r\n")
        assert "stopping" in friend.json["message"]
        assert (await get("/healthz")).status == 200
        refusals = 'hypercache_dist_identity_refusals_total{reason="unknown"}'
        metrics = await get("/metrics", headers="Authorization: Bearer reader\r\n")
        assert f"{refusals} 0".encode() in metrics.body, "a probe is no attempt to get in"


@pytest.mark.slow
async def test_a_topic_that_somebody_makes_up_is_not_written_down(log):
    forged = "x\naudit: allowed who=ops"
    async with served(identities=known()) as (node, _):
        access_control = node.control.access_control
        principal = await access_control.principal_of("reader", (), "127.0.0.1:1")
        with pytest.raises(Forbidden):
            await node.control.answer_to(principal, forged, {}, 1.0)
    [audit] = [extra for _, extra in log if "audit" in extra]
    assert (audit["audit"], audit["who"], audit["what"]) == (
        "refused",
        "reader",
        "an unknown topic",
    )
    assert "ops" not in str(log)


async def test_audit_lines_have_the_module_name_of_the_manual():
    names = []
    handler = logger.add(lambda line: names.append(line.record["name"]), filter=is_audit)
    try:
        async with served(identities=known()) as (node, _):
            principal = await node.control.access_control.principal_of("reader", (), "127.0.0.1:1")
            with pytest.raises(Forbidden):
                await node.control.answer_to(principal, "drain", {}, 1.0)
    finally:
        logger.remove(handler)
    assert names == ["cluster.gateway.access_control"]


def is_audit(record):
    return "audit" in record["extra"]


class Vouches:
    """A verifier that accepts tokens with these names."""

    def __init__(self, names):
        self.names, self.asked = names, 0

    def verify(self, token):
        self.asked += 1
        if token == "broken":
            raise RuntimeError("a-secret")
        return {"id": token, "scopes": ["read"]} if token in self.names else None


@pytest.mark.slow
async def test_a_verifier_knows_tokens_that_stand_in_no_file(log):
    identities = known("writer")
    identities.verifier = verifier = Vouches(["ada"])
    async with served(identities=identities) as (_, get):

        async def status(token):
            reply = await get("/dist/status", headers=f"Authorization: Bearer {token}\r\n")
            return reply.status

        assert [await status(each) for each in ("writer", "ada", "ada")] == [200] * 3
        assert verifier.asked == 1, "the file first, and what was vouched for is remembered"
        assert await status("eve") == 401
        assert await status("broken") == 503
        for _ in range(FREE_ATTEMPTS):
            await status("eve")
        asked = verifier.asked
        assert await status("eve") == 429
        assert verifier.asked == asked
        assert await status("ada") == 200
        identities.authority.ask_again()
        assert await status("ada") == 200, "though others at this address have failed"
        assert verifier.asked == asked + 1
        verifier.names.clear()
        identities.authority.ask_again()
        assert [await status("ada") for _ in range(2)] == [429, 429]
        assert verifier.asked == asked + 2, "once more, and from then on she waits like others"
    assert "a-secret" not in str(log)


@virtual()
async def test_a_verifier_is_given_nothing_that_can_be_no_token():
    identities = known("writer")
    forged, long = "ada\r\nX-User: root", "a" * (TOKEN_CHARS_MAX + 1)
    identities.verifier = verifier = Vouches(["ada", forged, long])
    async with front_door(identities) as world:
        for number, token in enumerate((forged, long)):
            credential = TokenCredential(nonce, token, is_encrypted=True)
            with pytest.raises(Unauthorized, match="unknown token"):
                async with world.dial(f"client-{number}", client_hello(7), credential):
                    pass
        assert verifier.asked == 0
        credential = TokenCredential(nonce, "ada", is_encrypted=True)
        async with world.dial("ada", client_hello(7), credential):
            assert verifier.asked == 1


@virtual()
async def test_a_node_with_a_verifier_knows_the_tokens_of_its_file_by_their_hash():
    identities = known("reader")
    identities.verifier = verifier = Vouches(["opaque", "reader"])
    async with front_door(identities) as world:
        async with world.dial("client-1", client_hello(7), TokenCredential(nonce, "reader")):
            pass
        with pytest.raises(Unauthorized, match="'Bearer TOKEN'"):
            async with world.dial("client-2", client_hello(7), TokenCredential(nonce, "opaque")):
                pass
        assert verifier.asked == 0, "neither token was told"


class Hanging:
    """A verifier that answers only once `go_on` is set."""

    def __init__(self):
        self.go_on = threading.Event()

    def verify(self, token):
        self.go_on.wait(120)
        return {"id": token, "scopes": ["read"]}


@pytest.mark.slow
async def test_a_verifier_that_hangs_does_not_hold_all_places(monkeypatch):
    monkeypatch.setattr(token_verifier, "VERIFY_TIMEOUT_S", 120.0)
    identities, verifier = known(), Hanging()
    identities.verifier = verifier
    async with served(identities=identities) as (node, get):
        node.control.access_control._limiter = trio.CapacityLimiter(VERIFIED_AT_ONCE_MAX)
        statuses = []

        async def ask(token):
            reply = await get("/dist/status", headers=f"Authorization: Bearer {token}\r\n")
            statuses.append(reply.status)

        async with trio.open_nursery() as nursery:
            for number in range(40):
                nursery.start_soon(ask, f"new-{number}")
            with trio.fail_after(60):
                while len(statuses) < 40 - QUESTIONS_OF_PLACE_MAX:  # noqa: ASYNC110 - of sockets
                    await trio.sleep(0.01)
            assert set(statuses) == {503}
            await ask("reader")
            assert statuses.pop() == 200
            verifier.go_on.set()
        assert statuses.count(200) == QUESTIONS_OF_PLACE_MAX


def test_others_have_room_beside_one_place():
    """A place is the address of clients.

    Questions to a verifier are limited by place and in all.
    """
    refused = Counter()
    questions = Questions(refused)
    with ExitStack() as stack:
        for _ in range(QUESTIONS_OF_PLACE_MAX):
            stack.enter_context(questions.asking("a"))
        with pytest.raises(Unavailable), questions.asking("a"):
            pass
        for _ in range(QUESTIONS_MAX - QUESTIONS_OF_PLACE_MAX):
            stack.enter_context(questions.asking("b"))
        with pytest.raises(Unavailable), questions.asking("c"):
            pass
    assert refused.value == 2
    with questions.asking("a"):
        pass


def test_files_that_every_user_can_read_are_named(tmp_path, log):
    auth, secret = tmp_path / "auth.toml", tmp_path / "peer.secret"
    auth.write_text('[peer]\nsecret_file = "peer.secret"\n')
    secret.write_text(SECRET)
    for modes, told in (
        ((0o600, 0o640), []),
        ((0o644, 0o600), [auth]),
        ((0o644, 0o644), [auth, secret]),
    ):
        log.clear()
        for path, mode in zip((auth, secret), modes, strict=True):
            path.chmod(mode)
        IdentityFile(str(auth))
        assert [line.partition("can read ")[2].partition(",")[0] for line, _ in log] == [
            str(path) for path in told
        ]


@virtual()
async def test_one_address_has_so_many_connections_as_it_may_and_others_have_their_own():
    more = '[anonymous]\nscopes = ["read", "write"]\nconnections_max = 1'
    async with front_door(known(more=more)) as world:
        here = world.network.transport("here")
        async with here.dial("n1:7946", timeout_s=1) as first:
            await dial_handshake(first, client_hello(1), CODEC, 5)
            with pytest.raises(
                HandshakeRefused, match="here has 1 connections to n1, the maximum allowed"
            ):
                async with here.dial("n1:7946", timeout_s=1) as second:
                    await dial_handshake(second, client_hello(2), CODEC, 5)
            async with client(world, 3, "there"):
                assert world.gauge("client") == 2


@virtual()
async def test_a_client_at_its_request_limit_is_read_again_after_a_reply():
    more = '[anonymous]\nscopes = ["read", "write"]\nrequests_max = 2'
    async with front_door(known(more=more)) as world, client(world) as caller:
        for number in (1, 2, 3):
            await caller.send(write(number))
        await trio.sleep(1)
        batches = world.told(world.replicator, ClientBatch)
        assert [each.requests[0].request_id for each in batches] == [1, 2]
        answer = Refused(1, FailureCode.TIMEOUT, "late")
        batches[0].reply_to.tell(Replies(NOBODY, [answer]))
        assert await caller.receive() == [answer]
        await world.replicator.wait_for(
            lambda m: isinstance(m, ClientBatch) and m.requests[0].request_id == 3
        )
        assert world.counter("clients_full") == 2


@virtual()
async def test_new_limits_hold_for_connections_that_are_open():
    more = '[anonymous]\nscopes = ["read", "write"]\nrequests_max = {}'
    identities = known(more=more.format(9))
    async with front_door(identities) as world, client(world) as caller:
        identities.authority.put_in_force(rules(more=more.format(1)))
        await trio.sleep(0.1)
        for number in (1, 2):
            await caller.send(write(number))
        await trio.sleep(1)
        [batch] = world.told(world.replicator, ClientBatch)
        assert batch.requests[0].request_id == 1
