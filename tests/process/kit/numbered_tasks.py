"""A Celery application whose tasks append their numbers to the file `RAN_PATH`.

As a program, it sends tasks until its input ends, and prints the number of each acknowledged one.
`SENTINELS` has the addresses of the ordered ports.
"""

import os
import select
import sys
from pathlib import Path

from celery import Celery

PAUSE_S = 0.02
BACKLOG_MAX = 50
RAN = Path(os.environ["RAN_PATH"])

app = Celery(
    broker=";".join(f"sentinel://{each}/0" for each in os.environ["SENTINELS"].split(",")),
    broker_channel_error_retry=True,
    broker_transport_options={
        "master_name": "mymaster",
        "sentinel_kwargs": {"socket_timeout": 1, "retry": None},
        "socket_timeout": 30,
    },
)


@app.task(name="note")
def note(number):
    with RAN.open("a") as file:
        file.write(f"{number}\n")


if __name__ == "__main__":
    sent = 0
    while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
        if sent < RAN.read_text().count("\n") + BACKLOG_MAX:
            note.delay(sent)
            print(sent, flush=True)  # noqa: T201
            sent += 1
