"""The counters shared by the recovery components."""

import attrs


@attrs.define
class RecoveryCounters:
    """Event counts since the node started. The attribute names appear in the statistics.

    Attributes:
        transfer_pages_given: pages sent to other nodes.
        transfer_keys_given: records in the pages sent to other nodes.
        transfer_partitions_same: partitions not sent because the other node already had the same
            records.
        transfer_refused: page requests and relayed pages that were refused.
        transfer_relayed: page requests and replies relayed around a broken link.
        transfer_records_invalid: pulled pages that were not merged because of malformed records.
        transfer_records_skewed: pulled pages that were not merged because of stamps too far ahead.
        warm_bits_told: announcements of recovering partitions and known boots sent to peers.
        warm_bits_refused: peer announcements refused because they named nonexistent partitions.
        copies_dropped: replicas dropped because the ring assigns their partitions to other nodes.
        copies_superseded: replicas discarded because the other owners had continued without them.
        copies_too_large: replicas on disk that were discarded because only the other nodes had room
            for them.
        copies_without_all_owners: replicas recovered without pulling from every owner.
        stray_writes_passed_on: writes accepted while running as a separate cluster, and since
            forwarded to a majority.
        stray_writes_given_up: writes possibly accepted while running as a separate cluster, and not
            forwarded within an hour.
    """

    transfer_pages_given: int = 0
    transfer_keys_given: int = 0
    transfer_partitions_same: int = 0
    transfer_refused: int = 0
    transfer_relayed: int = 0
    transfer_records_invalid: int = 0
    transfer_records_skewed: int = 0
    warm_bits_told: int = 0
    warm_bits_refused: int = 0
    copies_dropped: int = 0
    copies_superseded: int = 0
    copies_too_large: int = 0
    copies_without_all_owners: int = 0
    stray_writes_passed_on: int = 0
    stray_writes_given_up: int = 0
