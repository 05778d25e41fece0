"""The Celery of docs/examples, with a task that adds its number to the file `ran`.

As a program, it sends these tasks for each range on its input.
"""

import sys
from pathlib import Path

from django_celery import SENTINELS, app

SENTINELS["sentinel_kwargs"]["socket_timeout"] = 60  # for busy machines
app.conf.CELERY_REDIS_SOCKET_TIMEOUT = 60
app.conf.broker_transport_options |= {
    "visibility_timeout": 10,  # else tasks that a worker held would wait for minutes
    "unacked_restore_interval": 1,
    "socket_timeout": 60,
    "unacked_mutex_expire": 5,
}


@app.task(name="note", ignore_result=True)
def note(number):
    with Path("ran").open("a") as file:
        file.write(f"{number}\n")


if __name__ == "__main__":
    for line in sys.stdin:
        for number in range(*map(int, line.split())):
            note.delay(number)
