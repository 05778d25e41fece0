"""The task of Celery. It writes its name to `done`, as the jobs of Sidekiq do."""

from pathlib import Path

from celery import Celery

app = Celery()


@app.task(name="plain")
def plain(name):
    with Path("done").open("a") as done:
        done.write(f"{name}\n")
