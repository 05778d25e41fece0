"""Runs a node whose syncs are recorded, so that a test can take away all that was not synced.

    python power_cut.py --data-dir DIR ...

`DIR.medium` stands for the medium. It has a hard link to each file, named by its inode, so that a
deleted file can come back, and a log of what each sync has made durable.
"""

import fcntl
import json
import os
import runpy
import shutil
import stat
import sys
import time
from pathlib import Path

SYNC_S = 0.03
"""How much longer each sync takes: a kill then often finds bytes that are not synced."""


def record_syncs(directory):
    medium = directory.with_suffix(".medium")
    medium.mkdir(exist_ok=True)
    log = os.open(medium / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    fsync = os.fsync

    def recorded_fsync(descriptor):
        names = {each.name: each.stat().st_ino for each in directory.iterdir()}
        for name, inode in names.items():
            if not (medium / str(inode)).exists():
                (medium / str(inode)).hardlink_to(directory / name)
        synced = os.fstat(descriptor)
        if not stat.S_ISDIR(synced.st_mode):
            durable = {str(synced.st_ino): synced.st_size}
        elif os.path.samestat(synced, directory.stat()):
            durable = {"names": names}
        else:
            durable = {"exists": True} if os.path.samestat(synced, directory.parent.stat()) else {}
        time.sleep(SYNC_S)
        fsync(descriptor)
        os.write(log, f"{json.dumps(durable)}\n".encode())

    os.fsync = recorded_fsync
    vars(fcntl).pop("F_FULLFSYNC", None)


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
            content = (medium / str(inode)).read_bytes()
            (directory / name).write_bytes(content[: durable.get(str(inode), 0)])
    shutil.rmtree(medium)


if __name__ == "__main__":
    record_syncs(Path(sys.argv[sys.argv.index("--data-dir") + 1]))
    runpy.run_module("cluster.node", run_name="__main__", alter_sys=True)
