"""The Celery of docs/examples, with sentinels and a task that adds its number to the file `ran`.

As a program, it sends these tasks for each range on its input.
"""

import os
import sys
from pathlib import Path

from django_celery import app

URL = ";".join(f"sentinel://{node}/0" for node in os.environ["BROKER_NODES"].split(","))
SENTINELS = {"master_name": "mymaster", "sentinel_kwargs": {"socket_timeout": 60, "retry": None}}

app.conf.CELERY_BROKER_URL = app.conf.CELERY_RESULT_BACKEND = URL
app.conf.CELERY_RESULT_BACKEND_TRANSPORT_OPTIONS = SENTINELS
app.conf.CELERY_REDIS_SOCKET_TIMEOUT = 60
app.conf.broker_transport_options |= {
    **SENTINELS,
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
