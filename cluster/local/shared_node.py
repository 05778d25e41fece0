"""One node process for all programs that name a directory, as such a program sees it.

This side has no thread, and holds no lock but that of a user. So a program may fork at any moment,
or be patched by gevent. `keeper` runs the node, `standby` replaces a keeper that has ended, and
`directory` explains the files.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, Self

from cluster.client.drivers import host
from cluster.client.methods.error_log import warn
from cluster.errors import ConfigError, NodeFailed
from cluster.local import directory as files
from cluster.local.flags import OPTIONAL_PORTS, redis_url, texts_of
from cluster.parsing.option_table import release
from cluster.process.starting import node_environment
from cluster.services.journal.new_directory import create_directory
from cluster.unix import IS_UNIX, require_unix

if IS_UNIX:
    import fcntl

    from cluster.local import standby

START_TIMEOUT_S: Final = 120.0
END_TIMEOUT_S: Final = 60.0
"""Longer than the keeper waits for its node."""

_LOCK_ATTEMPTS: Final = 3
"""Attempts at a lock that the keeper takes for a moment now and then."""


class SharedNode:
    """The node of a directory; made by `shared`. Reading an address or the token calls `start`.

    Attributes:
        directory: contains the node's records, token and log.
    """

    def __init__(self, directory: Path, options: dict[str, list[str]]) -> None:
        self.directory: Final = directory
        self._options: Final = options
        self._locks: Final = directory, directory / files.USERS_LOCK
        self._held: Final[list[tuple[int, os.stat_result]]] = []
        """Descriptors that hold these locks, and the pipe to the standby; each with its file."""
        self._has_standby = False
        self._blocks: Final[list[None]] = []
        """An item for each open `with` block; threads can count in a list without a lock."""
        self._is_compared = False

    def __repr__(self) -> str:
        return f"shared({str(self.directory)!r})"

    @property
    def address(self) -> str:
        """`host:port` for `connect`, which also needs the `token`."""
        return self._addresses()["bind"]

    @property
    def token(self) -> str:
        """The token for all ports; only the owner of the directory can read it."""
        self.start()
        try:
            return (self.directory / files.TOKEN).read_text().strip()
        except OSError as error:
            raise self._unusable(error) from None

    @property
    def url(self) -> str:
        """Address and token in one string, for `connect` and `HYPERCACHE_URL`."""
        scheme = "hypercaches" if "tls_cert" in self._options else "hypercache"
        return f"{scheme}://{self.token}@{self.address}"

    @property
    def http_address(self) -> str:
        """The address of the management port; empty without the option `http`."""
        return self._addresses().get("http", "")

    @property
    def redis_url(self) -> str:
        """The URL of the cache port; raises `ConfigError` without the option `resp`."""
        return self._redis_url("resp")

    @property
    def ordered_redis_url(self) -> str:
        """The URL of the ordered port; it needs the option `resp_ordered`."""
        return self._redis_url("resp_ordered")

    def _redis_url(self, option: str) -> str:
        address = self._addresses().get(option, "")
        is_encrypted = "tls_cert" in self._options
        return redis_url(option, address, is_encrypted=is_encrypted, token=self.token)

    def start(self) -> Self:
        """Attach to the node, starting it if necessary, and wait until it is ready.

        Raises:
            ConfigError: the directory cannot be used, or an option is wrong.
            NodeFailed: a port is in use, or the node was not ready in time.
        """
        self._addresses()
        return self

    def close(self) -> None:
        """Stop using the node, as at exit. Its last user waits until it has stopped.

        Raises:
            NodeFailed: the node did not end in time.
        """
        if self._release():
            self._end_if_unused()

    def __enter__(self) -> Self:
        self._blocks.append(None)
        try:
            return self.start()
        except BaseException:
            self._blocks.pop()
            raise

    def __exit__(self, *_: object) -> None:
        self._blocks.pop()
        if not self._blocks:
            self.close()

    def _addresses(self) -> dict[str, str]:
        """Return the addresses of the node; start it first if it does not serve."""
        deadline = host.now() + START_TIMEOUT_S
        was_user = bool(self._held)
        try:
            self._become_user(deadline)
            published, is_serving = files.read_address(self.directory)
            while not is_serving:
                self._run(self._keeper_command(self._options), deadline - host.now())
                published, is_serving = files.read_address(self.directory)
            if not self._has_standby:
                self._start_standby(published["options"])
        except BaseException as error:
            if not was_user:  # else it would keep the node of others running
                self._release()
            if isinstance(error, OSError):
                raise self._unusable(error) from None
            raise
        self._warn_of_differences(published)
        addresses: dict[str, str] = published["addresses"]
        return addresses

    def _holds(self, path: Path) -> bool:
        return any(files.is_at(each, path) for each, _ in self._held)

    def _become_user(self, deadline: float) -> None:
        """Take the users' locks, unless this object holds them; create the directory if needed."""
        # The directory may have been deleted, and a daemon closes all its descriptors.
        if all(map(self._holds, self._locks)):
            return
        create_directory(self.directory, "shared", 0o700)
        files.check(self.directory)
        self._has_standby &= self._holds(self.directory)
        with ExitStack() as unless_locked:
            locks = _opened(unless_locked, *self._locks)
            self._wait(lambda: files.try_lock(fcntl.LOCK_SH, *locks), deadline, "start")
            self._held.extend([(each, os.fstat(each)) for each in locks])
            unless_locked.pop_all()

    def _release(self) -> bool:
        """Close all descriptors that are still this object's; returns whether it was a user."""
        was_user = self._holds(self.directory)
        self._has_standby = False
        while self._held:
            descriptor, file = self._held.pop()
            with suppress(OSError):  # a daemon has closed it
                if os.path.samestat(os.fstat(descriptor), file):
                    os.close(descriptor)  # without unlocking: forked processes share the lock
        return was_user

    def _keeper_command(self, options: dict[str, list[str]]) -> list[str]:
        arguments = [str(self.directory), json.dumps(options), release()]
        return [_python(), "-P", "-m", "cluster.local.keeper", *arguments]

    def _start_standby(self, running: dict[str, list[str]]) -> None:
        """Start `standby`. Its node will have the ports of the running one, which others use."""
        ports = {name: running[name] for name in ("bind", *OPTIONAL_PORTS) if name in running}
        script = [_python(), "-PS", standby.__file__, str(self.directory / files.NODE_LOCK)]
        reading, writing = os.pipe()
        self._held.append((writing, os.fstat(writing)))
        try:
            self._run(
                [*script, *self._keeper_command(self._options | ports)], START_TIMEOUT_S, reading
            )
        except (NodeFailed, OSError) as error:  # the node serves all the same
            warn(f"this process will not restart the node if it exits: {error}")
        finally:
            os.close(reading)
        self._has_standby = True

    def _run(self, command: list[str], timeout_s: float, stdin: int = subprocess.DEVNULL) -> None:
        """Run `keeper`, which returns when a node has begun to serve, or `standby`."""
        # No pipe, not even the one that `close_fds` brings: if another thread forked meanwhile,
        # its child would keep that open.
        with tempfile.TemporaryFile(dir=self.directory, prefix=".") as output:
            try:
                code = subprocess.call(  # noqa: S603 - the options of this program
                    command,
                    stdin=stdin,
                    stdout=output,
                    stderr=output,
                    env=node_environment(),
                    close_fds=False,
                    timeout=timeout_s,
                )
            except subprocess.TimeoutExpired:
                raise self._timeout_error("start") from None
            output.seek(0)
            lines = output.read().decode(errors="replace").splitlines() or [""]
        failed = f"the node of {self.directory} did not start"
        last_line = lines[-1]
        if last_line.startswith("{"):  # the keeper reports a failure as JSON
            failure = json.loads(last_line)
            error_type = ConfigError if failure["is_usage"] else NodeFailed
            raise error_type(f"{failed}: {failure['why']}")
        if code:
            reason = last_line or f"its keeper exited with code {code}"
            raise NodeFailed(f"{failed}: {reason}")

    def _warn_of_differences(self, running: dict[str, Any]) -> None:
        """Warn once if the node is not the one that this program would have started."""
        if self._is_compared:
            return
        self._is_compared = True
        actual = running["options"]
        wanted = self._options
        differences = [f"release {running['release']}"] if running["release"] != release() else []
        differences += [
            f"another {key}" for key in actual | wanted if actual.get(key) != wanted.get(key)
        ]
        if differences:
            warn(
                f"the node of {self.directory} runs with {' and '.join(differences)}; that "
                "changes only after all its users have exited"
            )

    def _end_if_unused(self) -> None:
        """If no user is left, take the users' locks, which ends the node, and wait for that."""
        with ExitStack() as stack:
            *users, node = _opened(stack, *self._locks, self.directory / files.NODE_LOCK)
            stack.callback(files.try_lock, fcntl.LOCK_UN, node, *users)  # for a fork meanwhile
            for _ in range(_LOCK_ATTEMPTS):
                if files.try_lock(fcntl.LOCK_EX, *users):
                    deadline = host.now() + END_TIMEOUT_S
                    self._wait(lambda: files.try_lock(fcntl.LOCK_EX, node), deadline, "end")
                    return
                time.sleep(files.POLL_S)

    def _wait(self, is_done: Callable[[], bool], deadline: float, action: str) -> None:
        while not is_done():
            if host.now() > deadline:
                raise self._timeout_error(action)
            time.sleep(files.POLL_S)

    def _timeout_error(self, action: str) -> NodeFailed:
        return NodeFailed(f"the node of {self.directory} did not {action} in time: see {files.LOG}")

    def _unusable(self, error: OSError) -> ConfigError:
        return ConfigError(f"cannot use {error.filename or self.directory}: {error.strerror}")


def shared(directory: str | os.PathLike[str], **options: object) -> SharedNode:
    """Return the node of a directory; all processes that name this directory share it.

    The node starts on first use, so this is safe to call from a settings module.

    Args:
        directory: a path on a local disk; created if missing.
        options: as for `node`. Only the options of the process that starts the node apply.

    Raises:
        ConfigError: the directory is not given, or an option is one that the directory determines.
    """
    require_unix("a shared node")
    if not os.fspath(directory):
        raise ConfigError("shared needs the path of a directory, not an empty string")
    texts = texts_of(options)
    for each in ("data_dir", "auth_file"):
        if each in texts:
            raise ConfigError(f"{each}: a shared node keeps this in its directory; leave it out")
    return SharedNode(Path(directory).expanduser().absolute(), texts)


def _opened(stack: ExitStack, *paths: Path) -> list[int]:
    descriptors = list[int]()
    for path in paths:
        descriptors.append(files.open_lock(path))
        stack.callback(os.close, descriptors[-1])
    return descriptors


def _python() -> str:
    """Return the interpreter of this environment; in uWSGI, `sys.executable` is the server."""
    if Path(sys.executable or "").name.lower().startswith("python"):
        return sys.executable
    return str(Path(sys.prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}"))
