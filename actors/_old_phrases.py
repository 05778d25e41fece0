"""Reads the files of releases up to 0.9.0, which have no vocabulary. Never change this file."""

import re
from collections.abc import Iterable
from functools import reduce
from operator import or_
from typing import Final

from actors._vocabulary import Cause, Term, Vocabulary

_CODE_AND_REST: Final = re.compile(r"(hears that clients (?:cannot )?reach|[a-z ]*)(.*)", re.DOTALL)
_NO_SUBJECT: Final = re.compile(r"^, as .*|( again)? (from|of)$")
OLD_VOCABULARY: Final = Vocabulary(
    {
        "reaches": Term("", ends=["cannot_reach"]),
        "declares_alive": Term(
            "", ends=["needs_other_nodes_to_reach", "suspects", "declares_dead"]
        ),
        "completes_the_handshake_with": Term("", ends=["fails_the_handshake_with"]),
        "saves_to_its_disk_again": Term("", ends=["finds_its_disk_failing", "finds_its_disk_full"]),
        "stops_redirecting_clients": Term("", ends=["redirects_clients"]),
        "hears_that_clients_reach": Term("", ends=["hears_that_clients_cannot_reach"], blip_s=2.0),
        "leads_database": Term("", is_exclusive=True),
        "stops_leading_database": Term("", is_exclusive=True),
        "disk": Term("the disk of {}", cause=Cause.DISK),
        "journal": Term("the journal of {} (not its disk)"),
        "contention": Term("other changes of the same key (contention)"),
        "backoff": Term("the next attempt (backoff)"),
        "blocked": Term("an element (a blocking pop)"),
        "loader": Term("the loader"),
        "setup": Term("the client's own setup (connecting or importing)", cause=Cause.CONNECTING),
        "a connection": Term("a connection", cause=Cause.CONNECTING, is_indirect=True),
        "refused": Term("refused"),
        "newer": Term("has a newer record"),
        "expired": Term("not answered: too late, or the replica is not ready"),
    },
    entry_actors=["front_door", "replicator"],
    peer_actors=["peers"],
    requests=["ClientRequest"],
    direct_requests=["DirectRead", "DirectWrite"],
    hedged_requests=["Read"],
    idle_waits=["blocked"],
    contention_waits=["contention"],
    resource_waits=["disk", "journal"],
    objections=["refused", "newer", "expired"],
    refusals=["unavailable"],
    bulk_deletes=["clear"],
    lock_suffixes=[":lock"],
    omissions=["leaves_out_failed_calls"],
)


def combined(vocabularies: Iterable[Vocabulary]) -> Vocabulary:
    """Combine the vocabularies of files. The old one yields, because it lacks most phrases."""
    return reduce(or_, sorted(vocabularies, key=lambda x: x is not OLD_VOCABULARY), Vocabulary())


def code_and_subject(phrase: str) -> tuple[str, str]:
    """Split a phrase at its first name, figure or comma. The words before that are its code."""
    ((words, rest), *_) = _CODE_AND_REST.findall(phrase)
    return "_".join(words.split()), _NO_SUBJECT.sub("", rest).strip()
