"""The counters of a coordinator."""

import attrs


@attrs.define
class Counters:
    """Event counts since the node started. The attribute names appear in the statistics.

    Attributes:
        requests: requests received.
        requests_repeated: retries of a write that the node had already received.
        requests_expired: requests rejected because their deadline had passed.
        requests_overloaded: requests rejected by the node's or client's pending request limit.
        requests_unavailable: requests that ended as `Unavailable`.
        requests_timed_out: requests that ended as `Timeout`.
        requests_refused: requests rejected for invalid arguments.
        rounds: rounds started.
        restamps: keys written again with a higher stamp.
        writes_asked_first: keys whose write first fetched stamps because a replica was down,
            recovering, rejecting writes or being replaced.
        rereads: keys that were read again because newer writes had replaced the record found.
        resends: messages sent again.
        writes_held: small write messages delayed for batching.
        write_backs: keys that a read wrote to a majority before it answered.
        read_repairs: keys that a read sent to other replicas after it had answered.
        read_repairs_coalesced: read repairs that were merged with a queued one.
        read_repairs_dropped: read repairs dropped because the peer was unreachable or the queue was
            full.
        read_hedges: additional replicas asked because others were slow.
        read_hedges_won: hedges that answered first.
        read_hedges_refused: hedges skipped because the budget was spent.
        reads_timing: extra reads sent to slow replicas to check whether they are still slow.
        reads_apart: keys of mixed rounds that were reread because their replicas differed or one
            failed.
        acks_warming: acknowledgements that did not count because the replica was recovering.
        answers_late: late or duplicate replica replies.
        answers_void: replies that came from an earlier boot.
        answers_refused: replies that were refusals.
        answers_invalid: invalid replies.
        stamps_skewed: replica stamps that were too far ahead.
        boots_refused: boot ids reported by a peer that were too far ahead or over the limit; their
            replies were ignored.
        rounds_let_go: completed writes that stopped waiting for a lagging replica, because it was
            unreachable or too many such writes were waiting.
        direct_writes: writes on the direct path.
        direct_reads: reads on the direct path that are sent to several replicas.
        direct_reads_at_one: reads on the direct path that are sent only to this replica.
        polls_complete: polls by shared near caches that got all changes since the previous poll.
        polls_behind: polls that had more changes than fit into a reply.
        polls_with_gap: polls whose position was not in the change log.
        direct_refused: requests on the direct path that were refused.
        direct_taken_over: writes that this node took over from a client on the direct path.
        outcomes_forgotten: outcomes dropped from the reply cache before their client confirmed
            them.
        register_prepares: proposals that took two rounds of messages.
        register_prepares_refused: promises that this node refused because it had too many.
        register_promises_settled: attempts to clear promises that had been open for 65 s.
        register_successors: proposals that took one round.
        register_contended: proposals that took two rounds because another node had written the key
            in the last 10 s.
        register_accepts_late: keys sent to a replica after the write had completed, because the
            round had not included that replica.
        register_duels: proposals blocked by another node.
        register_unknown: proposals with an unknown outcome.
        register_upgrades: reads and writes at other levels that continued at `LINEARIZABLE`,
            because a replica had a register or a promise for the key.
        register_adoptions: writes at `ONE` that found a register after they were acknowledged, and
            were then proposed to it.
        register_upkeep_dropped: background proposals that were dropped because there were too many.
        locks_above_ceiling: locks rejected because their token was above the ceiling saved on disk.
    """

    requests: int = 0
    requests_repeated: int = 0
    requests_expired: int = 0
    requests_overloaded: int = 0
    requests_unavailable: int = 0
    requests_timed_out: int = 0
    requests_refused: int = 0
    rounds: int = 0
    restamps: int = 0
    writes_asked_first: int = 0
    rereads: int = 0
    resends: int = 0
    writes_held: int = 0
    write_backs: int = 0
    read_repairs: int = 0
    read_repairs_coalesced: int = 0
    read_repairs_dropped: int = 0
    read_hedges: int = 0
    read_hedges_won: int = 0
    read_hedges_refused: int = 0
    reads_timing: int = 0
    reads_apart: int = 0
    acks_warming: int = 0
    answers_late: int = 0
    answers_void: int = 0
    answers_refused: int = 0
    answers_invalid: int = 0
    stamps_skewed: int = 0
    boots_refused: int = 0
    rounds_let_go: int = 0
    direct_writes: int = 0
    direct_reads: int = 0
    direct_reads_at_one: int = 0
    polls_complete: int = 0
    polls_behind: int = 0
    polls_with_gap: int = 0
    direct_refused: int = 0
    direct_taken_over: int = 0
    outcomes_forgotten: int = 0
    register_prepares: int = 0
    register_prepares_refused: int = 0
    register_promises_settled: int = 0
    register_successors: int = 0
    register_contended: int = 0
    register_accepts_late: int = 0
    register_duels: int = 0
    register_unknown: int = 0
    register_upgrades: int = 0
    register_adoptions: int = 0
    register_upkeep_dropped: int = 0
    locks_above_ceiling: int = 0
