"""A whole cluster with identities, on a simulated network: authentication and permissions."""

import datetime as dt

import pytest
import trio

from actors.testing import run_virtual, virtual
from chaos.simulated.cluster import PORT, WALL_START_MS
from cluster.client.control.link import ask_node
from cluster.core.identity.proofs import digest_of
from cluster.errors import (
    BatchError,
    ConfigError,
    Forbidden,
    StoreFull,
    Timeout,
    Unauthorized,
    Unavailable,
)
from cluster.gateway.access import access_control
from cluster.wire import credentials
from tests.cluster.kit.memory_cluster import QUIET, QUORUM, memory_cluster

SECRET = "0123456789abcdef" * 4
OTHER_SECRET = "f" * 32
ALL_SCOPES = '["read", "write", "admin"]'


@pytest.fixture
def identities(tmp_path):
    """Return a function that writes a file of identities and returns its path."""

    def write(name="auth.toml", secret=SECRET, more="", **tokens):
        """Each keyword is a token and its id, with its TOML lines; `more` ends the file."""
        (tmp_path / f"{name}.secret").write_text(secret)
        rows = [
            f'[[token]]\nid = "{token}"\nsha256 = "{digest_of(token).hex()}"\n{rest}\n'
            for token, rest in tokens.items()
        ]
        path = tmp_path / name
        peer = f'[peer]\nsecret_file = "{name}.secret"\n'
        path.write_text("".join(rows) + peer + more)
        return str(path)

    return write


def scopes(*names):
    return f"scopes = {list(names)}".replace("'", '"')


@virtual()
async def test_a_forbidden_call_is_recorded_without_its_key_and_the_story_needs_admin(identities):
    path = identities(job=scopes("read", "write") + '\nkey_prefixes = ["job:"]')
    async with memory_cluster(1, auth_file=path) as cluster, cluster.client(token="job") as cache:
        with pytest.raises(Forbidden) as failure:
            await cache.set("other", 1)
        with pytest.raises(Forbidden, match="admin"):
            await cache.control("story")
        await trio.sleep(2)
        records = cluster["n1"].node.system.trace.chain(failure.value.chain)
        assert records[-1].outcome == "forbidden"
        assert "lacks the permission" in records[-2].outcome
        assert "other" not in repr(records)


@pytest.mark.slow
@virtual()
async def test_a_refusal_of_state_does_not_name_the_keys_of_another_identity(identities):
    both = scopes("read", "write")
    path = identities(**{x: f'{both}\nkey_prefixes = ["{x}:"]' for x in ("shop", "blog")})
    options = {"memory_max_bytes": 22_000, "value_max_bytes": 1_000, "auth_file": path, **QUIET}
    async with (
        memory_cluster(1, **options) as cluster,
        cluster.client(token="shop") as shop,
        cluster.client(token="blog") as blog,
    ):
        with pytest.raises(StoreFull, match="'shop:seen:'"):  # noqa: PT012
            for number in range(30):
                await shop.add(f"shop:seen:{number}", "v" * 900)
        with pytest.raises(StoreFull, match="state") as refusal:
            await blog.add("blog:1", "v" * 990)
        assert "shop" not in f"{refusal.value} {await blog.control('status')}"


@virtual()
async def test_a_clear_outside_the_permitted_prefixes_is_forbidden(identities):
    path = identities(job=scopes("read", "write") + '\nkey_prefixes = ["job:"]')
    async with memory_cluster(1, auth_file=path) as cluster, cluster.client(token="job") as cache:
        await cache.set("job:1", 1)
        with pytest.raises(Forbidden, match="key_prefixes"):
            await cache.clear("other:")
        await cache.clear("")
        assert not await cache.exists("job:1")


@pytest.mark.slow
@virtual()
async def test_a_cluster_with_identities_serves_those_who_are_known(identities):
    path = identities(
        web=scopes("read", "write"),
        reader=scopes("read"),
        job=scopes("read", "write") + '\nkey_prefixes = ["job:"]',
    )
    async with memory_cluster(3, auth_file=path) as cluster:
        async with cluster.client(token="web") as cache:
            await cache.set("k", 1)
            assert await cache.incr("n") == 1
            assert await cache.get("k") == 1
            with pytest.raises(Forbidden, match="admin"):
                await cache.control("config")
        async with cluster.client(token="reader") as cache:
            assert await cache.get("k") == 1
            with pytest.raises(Forbidden, match="write"):
                await cache.set("k", 2)
            with pytest.raises(Forbidden, match="write"):
                await cache.incr("n")
        async with cluster.client(token="job") as cache:
            await cache.set("job:1", "x")
            with pytest.raises(Forbidden, match="job:"):
                await cache.get("k")
            with pytest.raises(BatchError) as caught:
                await cache.set_many({"job:2": 2, "k": 3, "job:4": 4})
            assert list(caught.value.errors) == ["k"]
            assert isinstance(caught.value.errors["k"], Forbidden)
            assert await cache.get_many(["job:2", "job:4"]) == {"job:2": 2, "job:4": 4}
        for token in (None, "wrong"):
            with pytest.raises(Unauthorized, match="token"):
                async with cluster.client(token=token):
                    pass
        assert cluster.logged("warning", "audit: refused")
        assert not cluster.logged("job:")


@pytest.mark.slow
@virtual()
async def test_one_caller_s_mistake_fails_no_other(identities):
    """The requests of many tasks leave as one request."""
    path = identities(job=scopes("read", "write") + '\nkey_prefixes = ["job:"]')
    async with memory_cluster(3, auth_file=path) as cluster, cluster.client(token="job") as cache:
        outcomes = {}

        async def put(key):
            try:
                outcomes[key] = await cache.set(key, 1) is not None
            except Forbidden:
                outcomes[key] = False

        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(put, f"{'job' if number % 7 else 'other'}:{number}")
    assert outcomes == {key: key.startswith("job:") for key in outcomes}
    assert len(outcomes) == 20


@pytest.mark.slow
@virtual()
async def test_a_node_without_the_secret_joins_nothing(identities):
    path = identities(web=scopes("read", "write"))
    stranger = identities("other.toml", secret=OTHER_SECRET, web=scopes("read", "write"))
    async with memory_cluster(3, auth_file=path) as cluster:
        for name, options in (("n4", {}), ("n5", {"auth_file": stranger})):
            await cluster.start(name, seeds=("n1",), **options)
            await trio.sleep(10)
            assert cluster[name].node.serving.is_set() is False
        members = await cluster.ask("n1", "members")
        assert {each["id"] for each in members["members"]} == {"n1", "n2", "n3"}
        assert cluster.logged("n4 warning", "--auth-file")
        assert cluster.logged(
            "n5 warning", "secret_file must contain a secret that the other nodes also have"
        )
        for name, cause in (("n4", "handshake"), ("n5", "secret")):
            [silent] = (await cluster.ask(name, "status"))["silent"]
            assert silent["cause"] == cause


@pytest.mark.slow
@virtual()
async def test_a_token_that_is_taken_out_ends_what_is_open(identities):
    path = identities(web=scopes("read", "write"), old=scopes("read", "write"))
    async with (
        memory_cluster(3, auth_file=path) as cluster,
        cluster.client(token="old") as old,
        cluster.client(token="web") as web,
    ):
        await old.set("k", 1)
        identities(web=scopes("read", "write"))
        for life in cluster.lives.values():
            life.node.identities.reload()
        await trio.sleep(3)
        assert await web.get("k") == 1
        with pytest.raises(Unauthorized, match="unknown token"):
            await old.get("k")


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("direct", [False, True])
@virtual()
async def test_a_client_revoked_while_writing_is_refused_soon_with_exact_outcomes(
    identities, direct
):
    path = identities(web=scopes("read", "write"), old=scopes("read", "write"))
    async with (
        memory_cluster(3, auth_file=path) as cluster,
        cluster.client(token="old", direct=direct, timeout=60) as old,
        cluster.client(token="web") as web,
    ):
        done, refused_at = {}, []

        async def write(kind, key):
            done[key] = 0
            try:
                while True:
                    if kind == "incr":
                        await old.incr(key)
                    else:
                        await old.set(key, done[key] + 1)
                    done[key] += 1
            except Unauthorized:
                refused_at.append(trio.current_time())

        async with trio.open_nursery() as nursery:
            for number in range(8):
                kind = ("incr", "set")[number % 2]
                nursery.start_soon(write, kind, f"{kind}-{number}")
            await trio.sleep(0.3)
            identities(web=scopes("read", "write"))
            ended_at = trio.current_time()
            for life in cluster.lives.values():
                life.node.identities.reload()
                await trio.sleep(0.1)
        assert min(done.values()) > 10
        assert max(refused_at) < ended_at + 3
        assert await web.get_many(done) == done


@pytest.mark.slow
@virtual()
async def test_revocation_during_a_pending_write_reports_an_unknown_outcome(identities):
    path = identities(old=scopes("read", "write"))
    async with (
        memory_cluster(3, auth_file=path, **QUIET) as cluster,
        cluster.only("n1", token="old", timeout=60) as old,
    ):
        await old.set("k", 1)
        cluster.network.faults.partition("n1", ["n2", "n3"])

        async def take_out():
            await trio.sleep(0.1)
            identities(web=scopes("read", "write"))
            cluster["n1"].node.identities.reload()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_out)
            began = trio.current_time()
            with pytest.raises(Timeout, match=r"shut out after .* sent to node n1.*unknown token"):
                await old.set("k", 2)
            assert trio.current_time() - began < 10


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    ("new_id", "end"), [("web", "removed"), ("other", "removed"), ("web", "expired")]
)
async def test_a_client_whose_token_is_replaced_goes_on(identities, new_id, end):
    """No request fails, and none is executed twice."""
    tokens = ["first"]

    def rules(**ids):
        """Write the file of identities; each keyword is a token, with its id and TOML lines."""
        rows = [
            f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(token).hex()}"\n{rest}\n'
            for token, (name, rest) in ids.items()
        ]
        return identities(more="".join(rows))

    rights = scopes("read", "write")
    async with (
        memory_cluster(3, auth_file=rules(first=("web", rights))) as cluster,
        cluster.client(token=lambda: tokens[-1]) as cache,
    ):
        counts = dict.fromkeys(("a", "b", "c", "d", "e"), 0)

        async def count(key):
            while counts[key] < 100:
                counts[key] += 1
                assert await cache.incr(key) == counts[key]

        ends = dt.datetime.fromtimestamp(WALL_START_MS / 1000 + trio.current_time() + 0.2, dt.UTC)
        expires = f"\nexpires = {ends.isoformat()}" if end == "expired" else ""
        async with trio.open_nursery() as nursery:
            for key in counts:
                nursery.start_soon(count, key)
            second = {"second": (new_id, rights)}
            for step in ({"first": ("web", rights + expires), **second}, second):
                rules(**step)
                for life in cluster.lives.values():
                    life.node.identities.reload()
                tokens.append("second")
                await trio.sleep(0.1 if not expires else 1)
                assert min(counts.values()) < 100 or expires
        assert set(counts.values()) == {100}


@pytest.mark.slow
@virtual()
async def test_a_client_whose_only_token_has_expired_raises_unauthorized(identities):
    ends = dt.datetime.fromtimestamp(WALL_START_MS / 1000 + 60, dt.UTC)
    path = identities(web=scopes("read", "write") + f"\nexpires = {ends.isoformat()}")
    async with memory_cluster(1, auth_file=path) as cluster, cluster.client(token="web") as cache:
        await cache.set("k", 1)
        await trio.sleep_until(60)
        for _ in range(2):
            with pytest.raises(Unauthorized, match="web has expired: it was valid until"):
                await cache.set("k", 2)
        assert trio.current_time() < 62


class Vouches:
    """A verifier that accepts the tokens in `known`, and gives them no expiry."""

    def __init__(self):
        self.known, self.asked = {"ada"}, 0

    def verify(self, token):
        self.asked += 1
        return {"id": token, "scopes": ["read", "write"]} if token in self.known else None


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("timeout_s", [2, 15])
async def test_a_client_names_a_verifier_that_hangs(identities, monkeypatch, timeout_s):
    async def hang(*_):
        await trio.sleep_forever()

    monkeypatch.setattr(credentials, "_is_local", lambda _: True)
    monkeypatch.setattr(access_control, "whose_token", hang)
    async with memory_cluster(1, auth_file=identities(), **QUIET) as cluster:
        cluster["n1"].node.identities.verifier = Vouches()
        with pytest.raises(Unavailable, match=r"token verifier hangs$"):
            async with cluster.client(token="Bearer ada", timeout=timeout_s):
                pass
        options = {"environment": cluster._environment("shell", "shell"), "token": "Bearer ada"}
        with pytest.raises(Timeout, match=r"token verifier hangs$"):
            await ask_node(f"n1:{PORT}", "status", {}, 1, **options)


@pytest.mark.swarm
@virtual()
@pytest.mark.parametrize("is_told", [False, True])
async def test_a_token_that_its_provider_revokes_is_good_for_minutes_at_most(
    identities, monkeypatch, is_told
):
    """Until then no call fails, though the token provider is called again and again."""
    monkeypatch.setattr(credentials, "_is_local", lambda _: True)
    verifier = Vouches()
    async with memory_cluster(1, auth_file=identities()) as cluster:
        [life] = cluster.lives.values()
        life.node.identities.verifier = verifier
        async with cluster.client(token="Bearer ada") as cache:
            for _ in range(700):
                await cache.incr("n")
                await trio.sleep(1)
            assert 3 <= verifier.asked <= 4
            verifier.known.clear()
            assert await cache.incr("n") == 701
            if is_told:
                life.node.identities.authority.ask_again()
            await trio.sleep(1 if is_told else 300)
            with pytest.raises(Unauthorized, match=r"unknown token|too many attempts"):
                await cache.get("n")


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_the_secret_of_the_nodes_changes_while_they_serve(identities):
    """No request fails, whichever nodes have already read the new file."""
    path = identities(web=scopes("read", "write"))
    steps = [f"{SECRET}\n{OTHER_SECRET}", f"{OTHER_SECRET}\n{SECRET}", OTHER_SECRET]
    async with (
        memory_cluster(3, auth_file=path) as cluster,
        cluster.client(token="web") as cache,
        trio.open_nursery() as nursery,
    ):
        done = 0

        async def work():
            nonlocal done
            while True:
                await cache.set("k", done, consistency=QUORUM)
                assert await cache.get("k") == done
                done += 1
                await trio.sleep(0.01)

        nursery.start_soon(work)
        for secret in steps:
            identities(secret=secret, web=scopes("read", "write"))
            for life in cluster.lives.values():
                await trio.sleep(1)
                life.node.identities.reload()
            await trio.sleep(5)
        assert done > 1000
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@virtual()
async def test_a_running_cluster_gets_identities_node_by_node(identities):
    """Old nodes and clients continue beside new ones, as long as the file allows it."""
    change = f"required = false\n[anonymous]\nscopes = {ALL_SCOPES}\n"
    path = identities(web=scopes("read", "write"), more=change)
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("k", 1)
        for name in ("n1", "n2", "n3"):
            await cluster.stop(name)
            await cluster.start(name, seeds=("n1", "n2", "n3"), auth_file=path)
            await cluster.serving(name)
            assert await cache.get("k") == 1
            async with cluster.client(name, token="web") as known:
                assert await known.get("k") == 1
        identities(web=scopes("read", "write"))
        for life in cluster.lives.values():
            life.node.identities.reload()
        await trio.sleep(3)
        with pytest.raises(Unauthorized):
            await cache.get("k")
        async with cluster.client(token="web") as known:
            assert await known.get("k") == 1


@pytest.mark.slow
@virtual()
async def test_only_nodes_use_a_member_that_checks_no_tokens_yet(identities):
    change = f"required = false\n[anonymous]\nscopes = {ALL_SCOPES}\n"
    path = identities(web=f"scopes = {ALL_SCOPES}", more=change)
    async with memory_cluster(3) as cluster:
        await cluster.stop("n1")
        await cluster.start("n1", seeds=("n1", "n2", "n3"), auth_file=path)
        await cluster.serving("n1")
        async with cluster.client("n1", token="web") as cache:
            await trio.sleep(2)
            await cache.set("k", 1)
            assert [each.node_id for each in cache.statistics().links if each.state == "up"] == [
                "n1"
            ]
            assert (await cache.control("status", member="n2"))["node"] == "n2", "n1 relays it"
        environment = cluster["n1"].node.environment
        with pytest.raises(Unauthorized, match="checks none"):
            await ask_node(f"n2:{PORT}", "status", {}, 2, environment, token="web")

        own_token = cluster["n1"].node.identities.authority.own_token
        async with cluster.client("n2", token=own_token) as cache:
            assert await cache.get("k") == 1
        identities(web=f"scopes = {ALL_SCOPES}")
        cluster["n1"].node.identities.reload()
        with pytest.raises(Unauthorized, match="checks none"):
            await ask_node(f"n2:{PORT}", "status", {}, 2, environment, token=own_token)


@pytest.mark.slow
def test_equal_seeds_give_equal_runs_with_identities_too(identities):
    path = identities(web=scopes("read", "write"))

    async def traced():
        async with memory_cluster(3, seed=5, auth_file=path) as cluster:
            async with cluster.client(token="web") as cache:
                await cluster.note("c", cache, "set", "k", 1)
            return cluster.trace()

    assert run_virtual(traced, seed=5) == run_virtual(traced, seed=5)


@pytest.mark.slow
@virtual()
async def test_a_client_that_may_not_read_all_keys_gets_no_invalidations(identities):
    path = identities(
        reader=scopes("read"), writer=scopes("write"),
        job=scopes("read", "write") + '\nkey_prefixes = ["job:"]',
    )  # fmt: skip
    async with (
        memory_cluster(1, auth_file=path) as cluster,
        cluster.client(token="reader", near=100) as reader,
        cluster.client(token="writer", near=100) as writer,
        cluster.client(token="job", near=100) as job,
    ):
        await writer.set("job:1", "old")
        for cache in (reader, job):
            assert await cache.get("job:1") == "old"
        await trio.sleep(0.2)
        await writer.set("job:1", "new")
        await trio.sleep(0.2)
        assert await reader.get("job:1") == "new"
        assert await job.get("job:1") == "old", "its lease goes on"


@pytest.mark.slow
@virtual()
async def test_a_client_that_insists_takes_only_nodes_that_know_its_token(identities):
    path = identities(web=scopes("read", "write"))
    async with (
        memory_cluster(1, auth_file=path) as cluster,
        cluster.client(token="web", mutual_auth=True) as cache,
    ):
        await cache.set("k", 1)
    async with memory_cluster(1) as cluster:
        with pytest.raises(Unauthorized, match="checks none"):
            async with cluster.client(token="web", mutual_auth=True):
                pass
        with pytest.raises(ConfigError, match="needs a token"):
            async with cluster.client(mutual_auth=True):
                pass
