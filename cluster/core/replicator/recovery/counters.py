"""The counters that the parts of `recovery` share."""

import attrs


@attrs.define
class RecoveryCounters:
    """Counts of events since the start; the names are those of the statistics.

    Attributes:
        transfer_pages_given: pages sent to other nodes.
        transfer_keys_given: records in the pages sent to other nodes.
        transfer_partitions_same: partitions not sent because the other node already has the same
            records.
        transfer_refused: requests for pages, and relayed pages, that were refused.
        transfer_relayed: page requests and replies relayed around a broken link.
        transfer_records_invalid: pulled pages that were not merged because of malformed records.
        transfer_records_skewed: pulled pages that were not merged because of stamps too far ahead.
        warm_bits_told: messages to peers about partitions being recovered and known boots.
        warm_bits_refused: messages of peers about their recovery that named partitions which do not
            exist.
        copies_dropped: partitions whose replica was dropped because the ring gives them to other
            nodes.
        copies_superseded: replicas discarded because the other owners had continued without them.
        copies_too_large: replicas on the disk that were discarded, since only the other nodes have
            room for them.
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
