"""Static membership: which nodes are dialled, which are reachable, which updates are believed.

`linked(address, node, boot)` reports a link, which this node has dialled. `accepted(node, boot,
address)` reports a connection, which the peer has dialled. `introduced(sender, entries, wall_ms)`
brings the members that a peer knows; entries of others than the sender are hearsay.
"""

import random

import pytest

from cluster.core.membership.peer_directory import (
    BOOT_SLACK_MS,
    MEMBERS_MAX,
    MemberEntry,
    MembershipOutput,
    PeerDirectory,
)
from cluster.core.types import COUNTER_BITS

OWN = MemberEntry("n1", "h1:1", 100, "", 1.0)
WALL_MS = 1_700_000_000_000


def entry(number, boot=200, address="", zone="", weight=1.0):
    return MemberEntry(f"n{number}", address or f"h{number}:1", boot, zone, weight)


def started_directory(*seeds):
    """Return the directory of n1, and check that it has dialled each other seed once."""
    made = PeerDirectory(OWN, seeds)
    assert made.start().dial == tuple(dict.fromkeys(seed for seed in seeds if seed != OWN.address))
    return made


def ids(directory):
    return [each.id for each in directory.entries()]


def reachable(directory):
    return [each.entry.id for each in directory.statuses() if each.reachable]


def test_alone_it_knows_itself():
    directory = started_directory()
    assert directory.entries() == [OWN]
    assert reachable(directory) == ["n1"]
    assert directory.start() == MembershipOutput()


def test_seeds_are_dialled_once_each_and_never_itself():
    directory = started_directory("h2:1", "h1:1", "h2:1", "h3:1")
    assert list(directory.dialled) == ["h2:1", "h3:1"]
    assert directory.start() == MembershipOutput()


def test_a_seed_that_turns_out_to_be_this_node_is_hung_up_for_good():
    directory = started_directory("alias:1", "h2:1")
    assert directory.note_own_address("alias:1") == MembershipOutput(hang_up=("alias:1",))
    assert directory.linked("h2:1", "n2", 200).dial == ()
    assert "alias:1" not in directory.dialled


def test_a_seed_may_be_a_name_for_all_nodes_this_one_included():
    directory = started_directory("all:1")
    assert directory.note_own_address("all:1").hang_up == ("all:1",)
    assert directory.own_seeds == ["all:1"]
    output = directory.resolve_seed("all:1", ["10.0.0.1:1", "10.0.0.2:1"])
    assert output.dial == ("10.0.0.1:1", "10.0.0.2:1")
    directory.note_own_address("10.0.0.1:1")
    assert directory.own_seeds == []
    directory.linked("10.0.0.2:1", "n2", 200)
    output = directory.resolve_seed("all:1", ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"])
    assert output == MembershipOutput(dial=("10.0.0.3:1",)), "a new address is dialled too"
    assert directory.resolve_seed("other:1", ["10.0.0.4:1"]) == MembershipOutput()


def test_a_name_that_led_to_this_node_by_chance_is_tried_once_more():
    directory = started_directory("service:1", OWN.address)
    directory.note_own_address("service:1")
    assert directory.resolve_seed("service:1", ["service:1"]).dial == ("service:1",)
    assert directory.resolve_seed(OWN.address, [OWN.address]) == MembershipOutput()


@pytest.mark.parametrize(
    ("boot", "verdict", "state"),
    [
        (199, "dead", "alive"),
        (200, "alive", "alive"),
        (200, "dead", "dead"),
        (201, "alive", "unreachable"),
        (201, "dead", "dead"),
    ],
)
def test_open_connections_count_only_while_their_boot_may_be_alive(boot, verdict, state):
    """Behind a cut, the connections to a boot stay open long after it has ended."""
    directory = started_directory("h2:1")
    directory.linked("h2:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    directory.set_verdict("n2", boot, verdict, 0)
    _, peer = directory.statuses()
    assert (peer.state, peer.reachable) == (state, state == "alive")


def test_a_peer_is_reachable_once_link_and_connection_are_up_in_one_boot():
    directory = started_directory("h2:1")
    output = directory.linked("h2:1", "n2", 200)
    assert output.up == ()
    assert output.news
    assert reachable(directory) == ["n1"]
    assert directory.accepted("n2", 200, "h2:1").up == (("n2", 200, "h2:1"),)
    assert reachable(directory) == ["n1", "n2"]


def test_the_connection_may_come_first_and_makes_this_node_dial_back():
    directory = started_directory()
    output = directory.accepted("n2", 200, "h2:1")
    assert (output.dial, output.up, output.news) == (("h2:1",), (), True)
    assert directory.linked("h2:1", "n2", 200).up == (("n2", 200, "h2:1"),)


@pytest.mark.parametrize("first", ["link", "connection"])
def test_it_is_unreachable_as_soon_as_either_is_down(first):
    directory = started_directory("h2:1")
    directory.linked("h2:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    ends = {
        "link": lambda: directory.unlinked("h2:1"),
        "connection": lambda: directory.session_ended("n2", 200),
    }
    assert ends.pop(first)().down == (("n2", 200),)
    [other] = ends.values()
    assert other().down == (), "told once"
    assert list(directory.dialled) == ["h2:1"], "it is dialled for ever"


def test_link_and_connection_of_different_boots_do_not_make_it_reachable():
    directory = started_directory("h2:1")
    directory.linked("h2:1", "n2", 200)
    assert directory.accepted("n2", 300, "h2:1").up == ()
    assert directory.linked("h2:1", "n2", 300).up == (("n2", 300, "h2:1"),)


def test_a_restart_is_told_as_down_in_the_old_boot_and_up_in_the_new():
    directory = started_directory("h2:1")
    directory.linked("h2:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    assert directory.accepted("n2", 300, "h2:1").down == (("n2", 200),)
    assert directory.unlinked("h2:1").down == ()
    assert directory.linked("h2:1", "n2", 300).up == (("n2", 300, "h2:1"),)


@pytest.mark.parametrize("found", [("n3", 200), ("n2", 199)])
def test_a_name_that_led_to_another_node_or_boot_is_dialled_anew_while_its_member_runs(found):
    directory = started_directory("h2:1", "h3:1")
    directory.introduced("n3", [entry(2, boot=199), entry(3)], WALL_MS)
    directory.linked("h3:1", "n3", 200)
    directory.linked("h2:1", *found)
    assert directory.dial_misleading() == MembershipOutput()
    output = directory.accepted("n2", 200, "h2:1")
    assert output.hang_up == output.dial == ("h2:1",)
    assert directory.dial_misleading() == MembershipOutput(), "that dial is still under way"
    directory.linked("h2:1", *found)
    assert directory.dial_misleading() == MembershipOutput(hang_up=("h2:1",), dial=("h2:1",))
    assert directory.linked("h2:1", "n2", 200).up == (("n2", 200, "h2:1"),)
    assert directory.dial_misleading() == MembershipOutput()


def test_a_name_that_led_to_this_node_is_dialled_anew_while_its_member_runs():
    directory = started_directory("h2:1")
    directory.note_own_address("h2:1")
    assert directory.accepted("n2", 200, "h2:1").dial == ("h2:1",)
    directory.note_own_address("h2:1")
    assert directory.dial_misleading().dial == ("h2:1",)
    assert directory.linked("h2:1", "n2", 200).up == (("n2", 200, "h2:1"),)
    assert directory.accepted("n3", 200, OWN.address).dial == ()


def test_the_end_of_an_older_connection_means_nothing():
    directory = started_directory("h2:1")
    directory.linked("h2:1", "n2", 300)
    directory.accepted("n2", 200, "h2:1")
    directory.accepted("n2", 300, "h2:1")
    assert directory.session_ended("n2", 200) == MembershipOutput()
    assert reachable(directory) == ["n1", "n2"]
    assert directory.accepted("n2", 250, "h2:1").down == (), "nor does its beginning"


def test_introductions_are_passed_on_and_dialled():
    directory = started_directory()
    output = directory.introduced("n2", [entry(2), entry(3), OWN], WALL_MS)
    assert (output.dial, output.news) == (("h2:1", "h3:1"), True)
    assert ids(directory) == ["n1", "n2", "n3"]
    assert directory.introduced("n3", [entry(2), entry(3)], WALL_MS) == MembershipOutput(), (
        "nothing new"
    )


def test_with_a_ring_an_update_has_only_the_members_that_have_changed():
    directory = started_directory()
    directory.introduced("n2", [entry(2), entry(3), entry(4)], WALL_MS)
    directory.take_news(has_ring=True)
    directory.introduced("n2", [entry(2), entry(3, 300), entry(4), entry(5)], WALL_MS)
    assert directory.take_news(has_ring=True) == [OWN, entry(3, 300), entry(5)]
    directory.introduced("n2", [entry(6)], WALL_MS)
    assert directory.take_news(has_ring=False) == directory.entries()


def test_an_introduction_of_this_node_by_a_peer_is_ignored():
    directory = started_directory()
    assert (
        directory.introduced("n2", [entry(1, boot=999, address="lie:1")], WALL_MS)
        == MembershipOutput()
    )
    assert directory.entries() == [OWN]


def test_the_newest_boot_of_a_member_says_where_it_is():
    directory = started_directory()
    directory.introduced("n2", [entry(3, boot=200)], WALL_MS)
    output = directory.introduced("n2", [entry(3, boot=300, address="new:1")], WALL_MS)
    assert (output.hang_up, output.dial, output.news) == (("h3:1",), ("new:1",), True)
    assert (
        directory.introduced("n4", [entry(3, boot=200, address="h3:1")], WALL_MS)
        == MembershipOutput()
    )


def test_of_one_boot_only_the_member_itself_corrects_what_is_known():
    directory = started_directory()
    directory.introduced("n2", [entry(3, zone="told")], WALL_MS)
    assert directory.introduced("n2", [entry(3, zone="gossip")], WALL_MS) == MembershipOutput()
    assert directory.introduced("n3", [entry(3, zone="own")], WALL_MS).news
    assert [each.zone for each in directory.entries()] == ["", "own"]


def test_a_connection_tells_address_and_boot_but_not_zone_and_weight():
    directory = started_directory()
    directory.introduced("n2", [entry(2, zone="a", weight=2.0)], WALL_MS)
    directory.accepted("n2", 300, "moved:1")
    assert directory.entries()[1] == entry(2, 300, "moved:1", "a", 2.0)


def test_a_link_to_an_address_that_is_not_wanted_any_more_does_not_count():
    directory = started_directory()
    directory.introduced("n2", [entry(2)], WALL_MS)
    directory.linked("h2:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    output = directory.accepted("n2", 300, "moved:1")
    assert output.hang_up == ("h2:1",)
    assert output.down == (("n2", 200),), "messages for it would go to a link that has ended"
    assert reachable(directory) == ["n1"]


def test_hearsay_does_not_move_a_member_that_can_be_reached():
    directory = started_directory()
    directory.introduced("n2", [entry(2)], WALL_MS)
    directory.linked("h2:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    lie = entry(2, boot=300, address="lie:1")
    assert directory.introduced("n3", [lie], WALL_MS) == MembershipOutput()
    assert reachable(directory) == ["n1", "n2"]
    directory.session_ended("n2", 200)
    assert directory.introduced("n3", [lie], WALL_MS).dial == ("lie:1",), "it may have moved"


def test_the_own_word_of_a_member_undoes_hearsay_of_a_later_boot_but_not_its_own():
    directory = started_directory()
    directory.introduced("n3", [entry(2, boot=300, address="lie:1")], WALL_MS)
    assert directory.accepted("n2", 200, "h2:1").hang_up == ("lie:1",)
    assert directory.entries()[1] == entry(2, 200)
    assert directory.introduced("n2", [entry(2, boot=100, address="old:1")], WALL_MS).dial == ()
    assert directory.introduced("n3", [entry(2, boot=200, address="lie:1")], WALL_MS).dial == ()
    assert directory.entries()[1] == entry(2, 200)


def test_hearsay_of_a_boot_that_cannot_be_is_ignored_and_counted():
    directory = PeerDirectory(OWN, [], clock_offset_max_ms=500)
    latest = (WALL_MS + 500 + BOOT_SLACK_MS) << COUNTER_BITS
    absurd = [entry(2, boot=latest + (1 << COUNTER_BITS)), entry(3, boot=(1 << 64) - 1)]
    assert directory.introduced("n4", absurd, WALL_MS) == MembershipOutput()
    assert directory.refused == 2
    assert directory.introduced("n4", [entry(2, boot=latest)], WALL_MS).news
    assert directory.introduced("n3", absurd[1:], WALL_MS).news, (
        "a clock far ahead is its own affair"
    )


def test_a_seed_is_dialled_no_more_while_its_node_is_linked_at_its_own_address():
    directory = started_directory("seed:1")
    assert directory.linked("seed:1", "n2", 200).hang_up == ()
    assert "h2:1" in directory.accepted("n2", 200, "h2:1").dial
    output = directory.linked("h2:1", "n2", 200)
    assert output.hang_up == ("seed:1",)
    assert output.up == (("n2", 200, "h2:1"),)


def test_a_seed_is_dialled_again_when_its_node_is_lost():
    directory = started_directory("seed:1")
    directory.linked("seed:1", "n2", 200)
    directory.accepted("n2", 200, "h2:1")
    directory.linked("h2:1", "n2", 200)
    output = directory.unlinked("h2:1")
    assert output.dial == ("seed:1",)
    assert "h2:1" in directory.dialled


def test_the_link_at_the_members_own_address_is_preferred():
    directory = started_directory("seed:1")
    directory.linked("seed:1", "n2", 200)
    assert directory.accepted("n2", 200, "h2:1").up == (("n2", 200, "seed:1"),)
    output = directory.linked("h2:1", "n2", 200)
    assert (output.down, output.up) == ((("n2", 200),), (("n2", 200, "h2:1"),))


def test_malformed_and_too_many_introductions_are_refused_and_counted():
    directory = started_directory()
    bad = [
        MemberEntry("", "h:1", 1, "", 1.0),
        MemberEntry("no good", "h:1", 1, "", 1.0),
        MemberEntry("n2", "", 1, "", 1.0),
        MemberEntry("n2", "not an address", 1, "", 1.0),
        MemberEntry("n2", "h:99999", 1, "", 1.0),
        MemberEntry("n2", "h\xf6:1", 1, "", 1.0),
        MemberEntry("n2", "h:1", 1, "no zone", 1.0),
        MemberEntry("n2", "h:1", 1, "", -5.0),
    ]
    assert directory.introduced("n3", bad, WALL_MS) == MembershipOutput()
    assert directory.refused == len(bad)
    many = [entry(number) for number in range(2, MEMBERS_MAX + 5)]
    directory.introduced("n3", many, WALL_MS)
    assert len(directory.entries()) == MEMBERS_MAX + 1
    assert directory.refused == len(bad) + len(many) - MEMBERS_MAX


def test_entries_are_sorted_by_id_whatever_the_order_of_meeting():
    directory = started_directory()
    directory.introduced("n9", [entry(9), entry(10), entry(2)], WALL_MS)
    assert ids(directory) == ["n1", "n10", "n2", "n9"]


def random_event(rng, directory):
    node, boot = f"n{rng.randrange(2, 6)}", rng.randrange(1, 5)
    address = f"h{rng.randrange(2, 9)}:1"
    dialled = list(directory.dialled)
    match rng.randrange(7):
        case 0:
            return directory.introduced(
                f"n{rng.randrange(2, 6)}", [entry(node[1:], boot, address)], WALL_MS
            )
        case 1 if dialled:
            return directory.linked(rng.choice(dialled), node, boot)
        case 2 if dialled:
            return directory.unlinked(rng.choice(dialled))
        case 3:
            return directory.session_ended(node, boot)
        case 4 if rng.random() < 0.05 and dialled:
            return directory.note_own_address(rng.choice(dialled))
        case 5:
            return directory.dial_misleading()
        case _:
            return directory.accepted(node, boot, address)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_outputs_stay_consistent_with_the_directory_under_random_events(seed):
    """An actor that only follows the outputs has the same list of peers, and no dead connection."""
    rng = random.Random(seed)
    directory = started_directory("h2:1", "h3:1")
    links, up = {"h2:1", "h3:1"}, {}
    for _ in range(400):
        output = random_event(rng, directory)
        assert {*output.hang_up} <= links
        links -= {*output.hang_up}
        assert not {*output.dial} & links
        for node, boot in output.down:
            assert up.pop(node)[0] == boot
        for node, boot, address in output.up:
            assert node not in up
            up[node] = (boot, address)
        assert {address for _, address in up.values()} <= links
        links |= {*output.dial}
        assert links == {*directory.dialled}
        assert sorted(["n1", *up]) == reachable(directory)
