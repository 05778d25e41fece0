"""The sizes and times that bound the work of ordered databases."""

import attrs


@attrs.frozen(kw_only=True)
class OrderedLimits:
    """Sizes and times.

    Attributes:
        value_max: most bytes of a value, also of the register and of a part of a page.
        timeout_s: for each request to the store.
        page_bytes: about the most bytes of a page of keys.
        checkpoint_bytes: a tail of this size is written into pages, beside further commits.
        checkpoint_commits: under load, a checkpoint also waits for so many commits since the last.
        tail_bytes_max: a commit with a larger tail waits for that.
        stored_answer_bytes: a larger answer to a write goes ahead of its commit, and is not stored.
        cache_bytes: most memory for the pages that the leader of a database keeps loaded.
        scripts_bytes: most memory for the scripts that it keeps for other nodes.
        steps_max: most work of a transaction; see `rows`.
        slice_steps: the work of a long one between two pauses.
        copy_bytes: the leader pauses before it copies data of at least this size.
        bytes_max: most bytes that it writes, that it answers, and that one command reads.
        sweep_s: how often a leader looks for pages that nothing refers to.
        hand_over_commits: after each so many, a leader without a copy of the register asks an owner
            to lead instead. A database that is hardly used is not worth a takeover.
    """

    value_max: int
    timeout_s: float
    page_bytes: int = 2 * 1024
    checkpoint_bytes: int = 8 * 1024
    checkpoint_commits: int = 16
    tail_bytes_max: int = 256 * 1024
    stored_answer_bytes: int = 4 * 1024
    cache_bytes: int = 128 << 20
    scripts_bytes: int = 1 << 20
    steps_max: int = 10_000_000
    slice_steps: int = 1_000
    copy_bytes: int = 8 << 20
    bytes_max: int = 512 << 20
    sweep_s: float = 3600.0
    hand_over_commits: int = 100

    @property
    def give_up_s(self) -> float:
        """How long a transaction waits. After 5 s, redis-py would send it a second time."""
        return max(4.0, 2 * self.timeout_s)
