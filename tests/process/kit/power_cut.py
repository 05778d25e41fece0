"""Runs a node whose syncs are recorded, so that a test can take away all that was not synced.

    python power_cut.py [BUG] --data-dir DIR ...

`DIR.medium` stands for the medium. It has the durable bytes of each file, named by its inode, and a
log of the durable names. A synchronous write saves only its own bytes, and is torn meanwhile.
"""

import fcntl
import json
import os
import runpy
import shutil
import sys
import time
from pathlib import Path

from cluster.services.journal import files

SYNC_S = 0.03
"""How much longer each sync takes: a kill then often finds bytes that are not synced."""


def record_syncs(directory):
    medium = directory.with_suffix(".medium")
    medium.mkdir(exist_ok=True)
    log = os.open(medium / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    fsync, pwrite = os.fsync, os.pwrite

    def saved(inode):
        (medium / str(inode)).touch()
        return (medium / str(inode)).open("r+b", buffering=0)

    def recorded_fsync(descriptor):
        names = {each.name: each.stat().st_ino for each in directory.iterdir()}
        for name, inode in names.items():  # a link keeps the inode from being used again
            if not (medium / f"{inode}.link").exists():
                (medium / f"{inode}.link").hardlink_to(directory / name)
        synced, durable = os.fstat(descriptor), {}
        time.sleep(SYNC_S)
        fsync(descriptor)
        if synced.st_ino in names.values():
            with saved(synced.st_ino) as file:
                file.truncate(file.write((medium / f"{synced.st_ino}.link").read_bytes()))
        elif os.path.samestat(synced, directory.stat()):
            durable = {"names": names}
        elif os.path.samestat(synced, directory.parent.stat()):
            durable = {"exists": True}
        os.write(log, f"{json.dumps(durable)}\n".encode())

    def recorded_pwrite(descriptor, content, at):
        written = pwrite(descriptor, content, at)
        if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DSYNC:
            middle = len(content[:written].rstrip(b"\0")) // 2
            with saved(os.fstat(descriptor).st_ino) as file:
                pwrite(file.fileno(), content[middle:written], at + middle)
                time.sleep(SYNC_S)
                pwrite(file.fileno(), content[:middle], at)
        return written

    os.fsync, os.pwrite = recorded_fsync, recorded_pwrite
    vars(fcntl).pop("F_FULLFSYNC", None)


def replies_are_early():
    """Plant a bug: an append ends when its bytes are in the page cache."""
    files.open_synced = lambda path: os.open(path, os.O_WRONLY)


def heads_are_not_synced():
    """Plant a bug: the head of a segment is left to the syncs of later appends."""
    files.sync_file = lambda _: None


BUGS = {each.__name__: each for each in (replies_are_early, heads_are_not_synced)}


def cut_power(directory):
    """Reduce the directory of a killed node to the names and bytes that were synced."""
    medium = directory.with_suffix(".medium")
    durable = {}
    for line in (medium / "log").read_text().splitlines():
        durable |= json.loads(line)
    shutil.rmtree(directory)
    if durable.get("exists"):
        directory.mkdir()
        for name, inode in durable.get("names", {}).items():
            saved = medium / str(inode)
            (directory / name).write_bytes(saved.read_bytes() if saved.exists() else b"")
    shutil.rmtree(medium)


if __name__ == "__main__":
    if sys.argv[1] in BUGS:
        BUGS[sys.argv.pop(1)]()
    record_syncs(Path(sys.argv[sys.argv.index("--data-dir") + 1]))
    runpy.run_module("cluster.node", run_name="__main__", alter_sys=True)
