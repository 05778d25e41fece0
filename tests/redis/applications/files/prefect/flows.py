"""A program that runs a flow on request, and answers with the id of the run."""

from fastapi import FastAPI
from prefect import flow, runtime, task
from prefect.events.worker import EventsWorker

app = FastAPI()


@task
def square(number):
    return number * number


@flow
def squares(count):
    for number in range(count):
        square(number)
    return runtime.flow_run.id


@app.post("/squares/{count}")
def run(count: int):
    run_id = squares(count)
    # As when a flow's own process ends. Otherwise the server keeps the last events for up to 10 s
    EventsWorker.drain_all()
    return run_id
