"""Resolves host names without using up the threads of the program.

trio resolves names in threads, and a program has 40 of them for all blocking calls. A client that
dials again every other second would soon occupy all of them while no name server answers. So names
are first looked up by `dns_threads`, whose threads do not count towards the 40.
"""

import contextlib

import trio

from cluster.net.tcp.dns_threads import LookupResult, find


async def wait_resolvable(host: str) -> None:
    """Wait until the system has resolved a host name, so that the next lookup is answered at once.

    Raises:
        OSError: the name has no address, or no name server answers.
    """
    if _has_own_resolver():
        return
    token, is_over, results = trio.lowlevel.current_trio_token(), trio.Event(), []

    def take(result: LookupResult) -> None:
        results.append(result)
        with contextlib.suppress(trio.RunFinishedError):
            token.run_sync_soon(is_over.set)

    find(host, 0, then=take)
    if not results:  # it is no numeric address
        await is_over.wait()
    if isinstance(results[0], OSError):
        raise results[0]


def _has_own_resolver() -> bool:
    """Whether this run has a custom resolver. Only setting a resolver returns the previous one."""
    resolver = trio.socket.set_custom_hostname_resolver(None)
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None
