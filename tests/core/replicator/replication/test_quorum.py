"""Counting answers: acks per stamp, votes per boot, and the result of a complete read."""

from cluster.core.messages.operations import NonVoting, ReplicaReadReply
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.replication.quorum import ReadRound, Refusals, WriteRound
from cluster.core.replicator.replication.verdict import WriteKind, WriteVerdict
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.types import COUNTER_BITS

BOOT, NEXT_BOOT = 10, 11
OWNERS = ("n1", "n2", "n3")
KEYS = [b"a", b"b", b"c"]


def value(ms, body=b"\x01v"):
    return rec.make(stamp(ms << COUNTER_BITS, 1), body)


def writing(need=2, kind=WriteKind.GUESS):
    return WriteRound(1, OWNERS, need, kind, keys=list(KEYS), records=[value(5)] * 3)


def ack(round_, node, boot, refused=(), *, held=b"", forgotten=b"", non_voting=0):
    """Let an owner ack all keys but those at the indices `refused`, where it holds a higher stamp.

    Returns the indices of the keys that leave the round, by verdict.
    """
    higher = dict.fromkeys(refused, held or stamp(9 << COUNTER_BITS, 1))
    return round_.take(QuorumAnswer(node, boot, non_voting, Refusals(higher, forgotten)))


def reading(need=2, *, own="n1", replicas=(None, None, None)):
    round_ = ReadRound(1, OWNERS, need, 2, keys=list(KEYS), replicas=list(replicas) if own else [])
    if own:
        round_.answer_own(own, BOOT, 0, ())
    return round_


def answer(round_, node, *reply, **options):
    """Let an owner answer `covered` more keys; return whether its answer is whole now.

    It sends `records` for the keys at `indices`, and agrees about the others.
    """
    return round_.answer(node, ReplicaReadReply(1, *reply, **options))


class TestWrites:
    def test_done_with_enough_acks_delivered_with_all(self):
        round_ = writing()
        ack(round_, "n1", BOOT)
        assert not round_.done
        ack(round_, "n2", BOOT)
        assert round_.done
        assert not round_.is_over
        ack(round_, "n3", BOOT)
        assert round_.is_over

    def test_repeated_acks_of_one_owner_count_once(self):
        round_ = writing()
        for _ in range(5):
            ack(round_, "n2", BOOT)
        assert not round_.done

    def test_a_key_refused_by_a_majority_is_written_again_once(self):
        round_ = writing()
        assert ack(round_, "n1", BOOT, refused=[1]) == {}
        assert ack(round_, "n2", BOOT, refused=[1, 2]) == {WriteVerdict.RESTAMP: [1]}
        assert ack(round_, "n3", BOOT, refused=[1, 2]) == {WriteVerdict.RESTAMP: [2]}
        assert round_.moved == {1, 2}
        assert round_.done, "all three owners have acked key 0"

    def test_a_key_refused_by_one_owner_waits_for_the_third_and_holds_up_no_other(self):
        round_ = writing()
        ack(round_, "n1", BOOT, refused=[1])
        assert round_.complete_some() == {0, 1, 2}
        ack(round_, "n2", BOOT)
        assert round_.complete_some() == {1}
        assert round_.undecided_readings() == {1: 9 << COUNTER_BITS}
        assert not round_.done
        assert ack(round_, "n3", BOOT) == {}, "two owners have held it, so others may have read it"
        assert round_.done

    def test_a_key_that_an_owner_may_have_forgotten_is_not_written_again(self):
        round_ = writing()
        ack(round_, "n1", BOOT, refused=[1])
        assert ack(round_, "n2", BOOT, refused=[1], forgotten=rec.stamp_of(value(5))) == {}
        assert ack(round_, "n3", BOOT) == {}
        assert not round_.done

    def test_an_answer_with_a_vote_replaces_one_without_and_is_never_replaced(self):
        round_ = writing()
        ack(round_, "n1", BOOT, non_voting=NonVoting.CURRENT)
        assert round_.awaits("n1")
        ack(round_, "n1", BOOT, refused=[1])
        ack(round_, "n1", BOOT, non_voting=NonVoting.CURRENT)
        assert ack(round_, "n2", BOOT, refused=[1]) == {WriteVerdict.RESTAMP: [1]}

    def test_a_round_of_which_every_key_has_moved_is_over(self):
        round_ = writing(need=3)
        ack(round_, "n1", BOOT, refused=[0, 1, 2])
        assert ack(round_, "n2", BOOT, refused=[0, 1, 2]) == {WriteVerdict.RESTAMP: [0, 1, 2]}
        assert round_.is_over

    def test_registers_leave_at_once(self):
        round_ = writing()
        assert ack(round_, "n1", BOOT, refused=[2, 0], held=ballot(1, 1)) == {
            WriteVerdict.REGISTER: [0, 2]
        }
        assert ack(round_, "n2", BOOT, refused=[2], held=ballot(1, 1)) == {}

    def test_once_done_it_is_never_restamped(self):
        round_ = writing(need=1)
        ack(round_, "n1", BOOT)
        ack(round_, "n2", BOOT, refused=[0, 1, 2])
        assert ack(round_, "n3", BOOT, refused=[0, 1, 2]) == {}

    def test_final_records_are_as_good_as_acked_where_a_higher_one_is_held(self):
        round_ = writing(kind=WriteKind.FINAL)
        ack(round_, "n1", BOOT, refused=[1])
        assert ack(round_, "n2", BOOT, refused=[1]) == {}
        assert round_.done

    def test_an_ack_of_a_boot_that_is_gone_is_taken_back(self):
        round_ = writing()
        ack(round_, "n2", BOOT)
        assert not round_.void("n2", BOOT), "no newer boot"
        assert not round_.void("n3", NEXT_BOOT), "it has not acked"
        assert round_.void("n2", NEXT_BOOT)
        ack(round_, "n3", BOOT)
        assert not round_.done
        ack(round_, "n2", NEXT_BOOT)
        assert round_.done

    def test_a_completed_round_stays_done_when_an_owner_restarts(self):
        round_ = writing()
        ack(round_, "n1", BOOT)
        ack(round_, "n2", BOOT)
        assert not round_.void("n2", NEXT_BOOT)
        assert round_.done

    def test_every_repetition_says_the_same(self):
        round_ = writing()
        first = round_.message()
        ack(round_, "n1", BOOT, refused=[1])
        assert round_.message() == first


class TestReads:
    """`write_back` lists indices of keys by who holds the newest, `repair` by who lacks it."""

    def test_the_own_replica_is_the_first_answer(self):
        round_ = reading(need=1, replicas=[value(1), None, None])
        assert round_.complete
        assert round_.resolve().records == [value(1), None, None]

    def test_without_own_replica_all_answers_come_from_others(self):
        round_ = reading(own=None)
        assert round_.message().versions == []
        assert len(round_.answers) == 0
        answer(round_, "n2", BOOT, covered=3, indices=[0, 1, 2], records=[value(1), None, None])
        assert not round_.complete
        answer(round_, "n3", BOOT, covered=3, indices=[0, 1, 2], records=[value(1), None, None])
        assert round_.complete
        outcome = round_.resolve()
        assert outcome.records == [value(1), None, None]
        assert (outcome.write_back, outcome.repair) == ({}, {})

    def test_equal_answers_cause_nothing(self):
        round_ = reading(replicas=[value(1), None, rec.tombstone(stamp(2 << COUNTER_BITS, 1))])
        assert len(round_.message().versions) == 3
        assert round_.message().versions[1] == b""
        assert answer(round_, "n2", BOOT, covered=3, indices=[], records=[])
        outcome = round_.resolve()
        assert outcome.records == round_.replicas
        assert (outcome.write_back, outcome.repair) == ({}, {})

    def test_the_newest_wins_and_is_written_back_first(self):
        round_ = reading(replicas=[value(1), value(9), None])
        answer(
            round_, "n2", BOOT, covered=3, indices=[0, 1, 2], records=[value(2), value(3), value(4)]
        )
        outcome = round_.resolve()
        assert outcome.records == [value(2), value(9), value(4)]
        assert outcome.write_back == {("n2",): [0, 2], ("n1",): [1]}
        assert outcome.repair == {}

    def test_a_record_at_a_write_quorum_is_repaired_without_a_write_back(self):
        round_ = reading(need=3, replicas=[value(9), value(9), value(1)])
        answer(round_, "n2", BOOT, covered=3, indices=[], records=[])
        answer(round_, "n3", BOOT, covered=3, indices=[0, 1, 2], records=[None, value(9), value(9)])
        outcome = round_.resolve()
        assert outcome.records == [value(9), value(9), value(9)]
        assert outcome.repair == {("n3",): [0]}
        assert outcome.write_back == {("n3",): [2]}

    def test_one_answer_is_never_written_back(self):
        round_ = reading(need=1, own=None)
        answer(round_, "n2", BOOT, covered=3, indices=[0, 1, 2], records=[value(1), None, None])
        assert round_.complete
        outcome = round_.resolve()
        assert (outcome.write_back, outcome.repair) == ({}, {})

    def test_a_tombstone_is_an_answer_like_any_other(self):
        dead = rec.tombstone(stamp(9 << COUNTER_BITS, 1))
        round_ = reading(replicas=[value(1), None, None])
        answer(round_, "n2", BOOT, covered=3, indices=[0], records=[dead])
        outcome = round_.resolve()
        assert outcome.records[0] == dead
        assert outcome.write_back == {("n2",): [0]}

    def test_an_answer_in_pieces_counts_once_it_is_whole(self):
        round_ = reading(own=None, need=1)
        assert not answer(round_, "n2", BOOT, covered=1, indices=[0], records=[value(1)])
        assert (round_.covered("n2"), round_.complete) == (1, False)
        message = round_.message("n2")
        assert message.keys == KEYS[1:]
        assert not answer(round_, "n2", BOOT, covered=1, indices=[0], records=[value(2)])
        assert answer(round_, "n2", BOOT, covered=1, indices=[0], records=[None])
        assert not round_.awaits("n2")
        assert round_.resolve().records == [value(1), value(2), None]

    def test_pieces_of_two_boots_are_not_put_together(self):
        round_ = reading(own=None, need=1)
        answer(round_, "n2", BOOT, covered=2, indices=[0, 1], records=[value(1), value(2)])
        assert round_.void("n2", NEXT_BOOT)
        assert not answer(round_, "n2", NEXT_BOOT, covered=1, indices=[0], records=[None])
        assert round_.covered("n2") == 1

    def test_a_vote_of_a_boot_that_is_gone_is_forgotten(self):
        round_ = reading(own=None)
        answer(round_, "n2", BOOT, covered=3, indices=[], records=[])
        assert not round_.void("n2", BOOT)
        assert not round_.void("n3", NEXT_BOOT)
        assert round_.void("n2", NEXT_BOOT)
        assert len(round_.answers) == 0
        answer(round_, "n3", BOOT, covered=3, indices=[], records=[])
        assert not round_.complete

    def test_a_part_of_an_answer_is_no_vote(self):
        round_ = reading(replicas=[None, None, None])
        answer(round_, "n2", BOOT, covered=2, indices=[0], records=[value(1)])
        assert len(round_.answers) == 1
        assert not round_.complete

    def test_an_answer_counts_only_where_all_its_parts_do(self):
        round_ = reading()
        answer(round_, "n2", BOOT, covered=2, indices=[], records=[], warming=NonVoting.CURRENT)
        assert answer(round_, "n2", BOOT, covered=1, indices=[], records=[])
        assert not round_.complete
