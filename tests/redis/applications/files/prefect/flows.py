"""A program that runs a flow on request, and answers with the id of the run."""

from fastapi import FastAPI
from prefect import flow, runtime, task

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
    return squares(count)
