"""The stories of simulated runs; `docs/traces.md` has two more."""

import json
from collections import Counter

import pytest

from actors.__main__ import main
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.slow


def story_of(scenario, folder, capsys, **options):
    play(scenario, trace_dir=folder, trace=True, options=options)
    assert main([*map(str, folder.glob("*.trace")), "--story", "1000", "--json"]) == 0
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_hints_that_expire_are_made_up_for_by_a_comparison(tmp_path, capsys):
    async def scenario(world):
        fault = world.isolate("n3")
        await world.sleep(5)
        async with world.cache() as cache:
            await cache.set_many({f"user:{number}": number for number in range(30)})
            await world.sleep(6)
            fault.stop()
            await world.sleep(20)

    lines = story_of(scenario, tmp_path, capsys, hint_ttl="2s")
    amounts = Counter()
    for line in lines:
        if "n3" in line["peers"] + line["nodes"]:
            amounts[line["what"]] += line["amount"]
    assert amounts["keeps hints for"] == amounts["drops hints (expired) for"] >= 30
    assert amounts["marks partitions to compare with"] > 0
    assert amounts["pulls newer records from"] + amounts["pushes newer records to"] >= 30
    assert "replays hints to" not in amounts


def test_the_tree_of_a_write_has_its_hint_and_the_list_of_calls_its_key(tmp_path, capsys):
    async def scenario(world):
        await world.crash("n3")
        async with world.cache() as cache:
            await cache.set("cart", "tea")
            await world.sleep(3)

    (call,) = play(scenario, trace_dir=tmp_path, trace=True).own_calls
    files = [*map(str, tmp_path.glob("*.trace"))]
    assert main([*files, "--chain", f"{call.chain:x}", "--tree"]) == 0
    assert capsys.readouterr().out.count("asks for a hint for n3") == 1
    assert main([*files, "--slow"]) == 0
    assert " cart " in capsys.readouterr().out


def test_a_healthy_cluster_decides_nothing_after_its_start(tmp_path, capsys):
    async def scenario(world):
        async with world.workload(clients=1, rate=5):
            await world.sleep(15)

    *lines, end = story_of(scenario, tmp_path, capsys, sync_interval="3s")
    assert end["kind"] == "stops"
    assert [each for each in lines if each["until_s"] > lines[0]["since_s"] + 2] == []


def test_a_node_that_resumes_after_a_pause_is_not_taken_for_a_broken_link(tmp_path, capsys):
    async def scenario(world):
        pause = world.pause("n3")
        await world.sleep(12)
        pause.stop()
        await world.sleep(5)

    lines = story_of(scenario, tmp_path, capsys)
    verdicts = [each["kind"] for each in lines if each["actor"] == "failure_detector"]
    assert verdicts == ["suspects", "declares_dead", "declares_alive"]


def test_a_link_that_stays_cut_is_named_after_a_paused_node_resumes(tmp_path, capsys):
    async def scenario(world):
        pause = world.pause("n3")
        await world.sleep(12)
        world.partition("n1", "n3")
        pause.stop()
        await world.sleep(10)

    lines = story_of(scenario, tmp_path, capsys)
    cuts = [each for each in lines if each["kind"] == "needs_other_nodes_to_reach"]
    assert sorted((*each["nodes"], *each["peers"]) for each in cuts) == [("n1", "n3"), ("n3", "n1")]


def test_a_disk_fault_is_told_in_a_sentence(tmp_path, capsys):
    async def scenario(world):
        with world.hang_disk("n3"):
            await world.sleep(1)

    lines = story_of(scenario, tmp_path, capsys, data_dir="disk")
    assert "is impaired (fault: the disk of n3 hangs)" in [each["what"] for each in lines]
