"""The small process that starts a shared node, restarts it, and ends it after its last user.

A user or its `standby` runs this module with directory and options. That process ends once a node
serves, or prints why none does. The keeper is forked off from it, so it is no child of a worker,
and gets no signal that is meant for workers. See `directory` for the locks.
"""

import fcntl
import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Final

from cluster.client.drivers import host
from cluster.core.identity.proofs import TOKEN_PREFIX, digest_of
from cluster.errors import ConfigError
from cluster.local import directory as files
from cluster.local.flags import FREE_PORT, OPTIONAL_PORTS, flags_of
from cluster.local.standby import part_from_user
from cluster.net.addresses import parse_address
from cluster.process.starting import STOPPED_WITHIN_S, kept_port
from cluster.services.journal.new_directory import create_directory

TICK_S: Final = 0.2
"""How often the keeper looks for users."""

LINGER_S: Final = 5.0
"""How long a node stays after its last user has exited: the next worker may be starting."""

RESTARTS_MAX: Final = 5
"""Most attempts in a row to start a node again. The pause before each is twice the last one."""

TOUCH_S: Final = 600.0
"""How often all files get a new date, so that cleaners of old files leave them."""

LOG_BYTES_MAX: Final = 8 << 20
"""A longer log is cut down to its last quarter."""

_SECRET_BYTES: Final = 32
_RIGHTS_OF_OTHERS: Final = 0o077
_EXIT_USAGE: Final = 2
_PORTS: Final = {"bind": "ws"} | {option: option for option in OPTIONAL_PORTS}
"""The options for ports, with their names in the node's `listening` line."""
_LOG_PREFIX: Final = re.compile(r"^(hypercache: |\S+ \S+ [A-Z]+ +\S+ \S+: )")


class Keeper:
    """Keeps the node of one directory.

    Args:
        directory: of the node.
        options: of the node; see `flags.texts_of`.
        release: the version of the user that has started this keeper.
        node_locks: the descriptors of `journal` and `node.lock`, which are held.
        starter: a pipe that is closed when the node first serves; or it gets the reason why not.
    """

    def __init__(
        self,
        directory: Path,
        options: dict[str, list[str]],
        release: str,
        node_locks: list[int],
        starter: IO[bytes],
    ) -> None:
        self._directory: Final = directory
        self._options: Final = options
        self._release: Final = release
        self._node_locks: Final = node_locks
        self._starter: Final = starter
        self._users: Final = [*map(files.open_lock, (directory, directory / files.USERS_LOCK))]
        _, users_lock = self._users
        _, node_lock = node_locks
        self._lock_files: Final = {files.USERS_LOCK: users_lock, files.NODE_LOCK: node_lock}
        """The descriptors of the lock files, by name."""
        self._written: Final[dict[str, tuple[str, int]]] = {}
        """The text and the descriptor of each file that `_write` has written."""
        self._had_missing_files = False
        """Whether files were missing at the last tick."""
        self._log: Final = (directory / files.LOG).open("a+b", buffering=0)
        self._used_at = self._touch_at = host.now()
        self._is_over = False
        for stream in (1, 2):  # standard output and standard error
            os.dup2(self._log.fileno(), stream)

    def run(self) -> None:
        """Run one node after the other, until there is no user or no node starts any more."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: setattr(self, "_is_over", True))
        for name, text in _identities(self._directory).items():
            self._write(name, text)
        for path, found in files.own_files(self._directory):
            if found.st_mode & _RIGHTS_OF_OTHERS and not path.is_symlink():
                path.chmod(found.st_mode & 0o700)
        failures = 0
        while True:
            log_offset = self._log.seek(0, os.SEEK_END)
            code, has_served = self._run_node(pause_s=TICK_S * (2**failures - 1))
            if not self._starter.closed:  # the first node has never served: tell the starter why
                self._log.seek(log_offset)
                lines = self._log.read().decode(errors="replace").splitlines()
                why = _LOG_PREFIX.sub("", lines[-1]) if lines else f"it exited with code {code}"
                _report_failure(self._starter, why, is_usage=code == _EXIT_USAGE)
                return
            failures = 0 if has_served else failures + 1
            if self._is_over:
                return
            next_step = "starting it again" if failures < RESTARTS_MAX else "giving up"
            with suppress(OSError):  # a full disk must not keep the node from starting
                self._log.write(f"the node exited with code {code}: {next_step}\n".encode())
            if failures >= RESTARTS_MAX:
                return

    def _run_node(self, pause_s: float) -> tuple[int, bool]:
        """Run a node until it ends, or has to. Returns its exit code, and whether it has served."""
        with ExitStack() as reserved:
            options = self._with_last_ports(reserved)
            time.sleep(pause_s)
            process = subprocess.Popen(  # noqa: S603 - the options of this user
                [sys.executable, "-P", "-m", "cluster.local.kept_node", *flags_of(options)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
                pass_fds=self._node_locks,
            )
            with process:
                try:
                    has_served = self._watch(process, reserved)
                finally:
                    _end(process)
        return process.returncode, has_served

    def _watch(self, process: "subprocess.Popen[bytes]", reserved: ExitStack) -> bool:
        """Publish the node's address while it serves and has users. Returns whether it served."""
        assert process.stdout is not None
        addresses: dict[str, str] = {}
        has_served = False
        with ExitStack() as published:
            while self._is_needed():
                self._limit_log()
                with suppress(OSError):  # a full disk must not end the node; the next tick repeats
                    self._restore_files()
                    self._touch_files()
                readable, _, _ = select.select([process.stdout], [], [], TICK_S)
                if not readable:
                    continue
                line = process.stdout.readline().decode(errors="replace")
                if not line:
                    with suppress(subprocess.TimeoutExpired):  # it is exiting: keep its code
                        published.close()
                        process.wait(STOPPED_WITHIN_S)
                    break
                if line.startswith("listening "):
                    fields = dict(each.split("=", 1) for each in line.split()[1:])
                    found = {option: fields.get(name, "off") for option, name in _PORTS.items()}
                    addresses = {option: at for option, at in found.items() if at != "off"}
                    reserved.close()
                elif line.startswith("ready ") and not has_served:
                    self._publish(addresses, process.pid)
                    published.callback(lambda: os.close(self._written.pop(files.ADDRESS)[1]))
                    has_served = True
                    self._starter.close()
        return has_served

    def _publish(self, addresses: dict[str, str], pid: int) -> None:
        published = {
            "layout": files.LAYOUT,
            "release": self._release,
            "options": self._options,
            "addresses": addresses,
            "pids": {"keeper": os.getpid(), "node": pid},  # for people
        }
        self._write(files.ADDRESS, json.dumps(published) + "\n")

    def _write(self, name: str, text: str) -> None:
        self._written[name] = text, files.write_private(self._directory / name, text)

    def _restore_files(self) -> None:
        """Create the files again that were deleted, as by a cleaner of old files.

        That waits for the second tick at which some are missing: at the first, the whole directory
        may be in the middle of its removal.
        """
        missing = self._missing_files()
        if self._had_missing_files:
            for name in missing:
                if name in self._lock_files:
                    self._restore_lock_file(name)
                else:
                    self._write_again(name)
        self._had_missing_files = bool(missing)

    def _missing_files(self) -> list[str]:
        """Return the names of the files that this keeper has open, and that are there no longer."""
        written = {name: descriptor for name, (_, descriptor) in self._written.items()}
        return [
            name
            for name, descriptor in (self._lock_files | written).items()
            if not files.is_at(descriptor, self._directory / name)
        ]

    def _restore_lock_file(self, name: str) -> None:
        """Create a lock file, and let the descriptor of the deleted one refer to it."""
        with (self._directory / name).open("ab") as file:
            if name == files.NODE_LOCK and not files.try_lock(fcntl.LOCK_EX, file.fileno()):
                return  # another process holds it; the next tick tries again
            os.dup2(file.fileno(), self._lock_files[name], inheritable=False)

    def _write_again(self, name: str) -> None:
        """Write a deleted file with its last text, and close the deleted one."""
        text, deleted = self._written[name]
        self._write(name, text)
        os.close(deleted)

    def _touch_files(self) -> None:
        """Set the times of all files to now, once in `TOUCH_S`."""
        if host.now() >= self._touch_at:
            for path, _ in files.own_files(self._directory):
                os.utime(path)
            self._touch_at = host.now() + TOUCH_S

    def _with_last_ports(self, reserved: ExitStack) -> dict[str, list[str]]:
        """Return all options, with the ports that clients know unless these are taken by now."""
        options = {"node_id": ["local"], "bind": [FREE_PORT], "http": ["off"], **self._options}
        published, _ = files.read_address(self._directory)
        for option, last in published.get("addresses", {}).items():
            if options.get(option) == [FREE_PORT] and _is_free(last):
                reserved.enter_context(kept_port(last))
                options[option] = [last]
        options["data_dir"] = [str(self._directory / files.JOURNAL)]
        options["auth_file"] = [str(self._directory / files.IDENTITIES)]
        return options

    def _is_needed(self) -> bool:
        """Whether the node has to go on. If not, the locks stay, so new users wait for its end."""
        journal_lock, _ = self._node_locks
        _, users_lock = self._users
        if self._is_over or not files.is_at(journal_lock, self._directory / files.JOURNAL):
            self._is_over = True
        elif files.try_lock(fcntl.LOCK_EX, *self._users):  # there is no user
            self._is_over = host.now() - self._used_at >= LINGER_S
        elif files.try_lock(fcntl.LOCK_SH, users_lock):  # there are users
            self._used_at = host.now()
        else:  # the last user has closed, and waits
            self._is_over = True
        if not self._is_over:
            files.try_lock(fcntl.LOCK_UN, *self._users)
        return not self._is_over

    def _limit_log(self) -> None:
        """If the log is too long, keep only its last whole lines, up to a quarter of the limit."""
        if self._log.seek(0, os.SEEK_END) > LOG_BYTES_MAX:
            self._log.seek(-LOG_BYTES_MAX // 4, os.SEEK_END)
            _, _, kept = self._log.read().partition(b"\n")
            self._log.truncate(0)
            self._log.write(kept)


def _is_free(address: str) -> bool:
    """Whether a node can listen at this address, and it is one of the loopback."""
    try:
        ip, port = parse_address(address)
        loopback, _ = parse_address(FREE_PORT)
        if ip != loopback:
            return False
        socket.create_server((ip, port)).close()
    except OSError, ValueError:
        return False
    return True


def _end(process: "subprocess.Popen[bytes]") -> None:
    process.terminate()
    try:
        process.wait(STOPPED_WITHIN_S)
    except subprocess.TimeoutExpired:
        process.kill()


def _identities(directory: Path) -> dict[str, str]:
    """Return the files for access control. Secrets stay, unless they are damaged or exposed."""
    token = _kept_secret(directory / files.TOKEN, TOKEN_PREFIX)
    secret = _kept_secret(directory / files.SECRET, "")
    text = (
        f'[peer]\nsecret_file = "{files.SECRET}"\n\n[[token]]\nid = "local"\n'
        f'sha256 = "{digest_of(token).hex()}"\nscopes = ["read", "write", "admin"]\n'
    )
    return {files.TOKEN: f"{token}\n", files.SECRET: f"{secret}\n", files.IDENTITIES: text}


def _kept_secret(path: Path, prefix: str) -> str:
    """Return the secret in a file, or a new one if it is missing, damaged or exposed."""
    with suppress(FileNotFoundError):
        secret = path.read_text(errors="replace").strip()
        is_whole = re.fullmatch(f"{prefix}[0-9a-f]{{{2 * _SECRET_BYTES}}}", secret)
        if is_whole and not path.stat().st_mode & _RIGHTS_OF_OTHERS:
            return secret
    return prefix + host.entropy(_SECRET_BYTES).hex()


def _report_failure(starter: IO[bytes], why: str, *, is_usage: bool) -> None:
    with suppress(BrokenPipeError):  # it has not waited
        starter.write(json.dumps({"why": why, "is_usage": is_usage}).encode())


def main(directory: Path, options: dict[str, list[str]], release: str) -> None:
    """Start a keeper unless there is one, and wait until its node serves."""
    part_from_user()
    user = os.getppid()
    starter: IO[bytes] = sys.stdout.buffer
    try:
        files.check(directory)
        create_directory(directory / files.JOURNAL, "shared")
        locks = [files.open_lock(directory / name) for name in (files.JOURNAL, files.NODE_LOCK)]
        while not files.try_lock(fcntl.LOCK_EX, *locks):
            _, is_serving = files.read_address(directory)
            if is_serving or os.getppid() != user:  # or the user has exited
                return
            time.sleep(files.POLL_S)
        reading, writing = os.pipe()
        if os.fork():  # the parent only passes on the keeper's report
            for each in (writing, *locks):
                os.close(each)
            with os.fdopen(reading, "rb") as report:
                starter.write(report.read())
            return
        os.setsid()
        os.close(reading)
        starter = os.fdopen(writing, "wb", buffering=0)
        Keeper(directory, options, release, locks, starter).run()
    except (OSError, ConfigError) as error:
        if starter.closed:
            raise  # into the log
        _report_failure(starter, str(error), is_usage=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), json.loads(sys.argv[2]), sys.argv[3])
