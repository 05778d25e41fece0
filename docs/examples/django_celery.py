"""A Django service whose Celery tasks and results are in an ordered database."""

import os

import django
from celery import Celery
from django.conf import settings
from django.core.management import execute_from_command_line
from django.http import HttpRequest, JsonResponse
from django.urls import path

NODES = os.environ.get("BROKER_NODES", "127.0.0.1:10946,127.0.0.1:10947,127.0.0.1:10948")
URL = ";".join(f"sentinel://{node}/0" for node in NODES.split(","))
SENTINELS = {"master_name": "mymaster", "sentinel_kwargs": {"socket_timeout": 1, "retry": None}}

settings.configure(  # in a project, these stand in settings.py
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    CELERY_BROKER_URL=URL,
    CELERY_BROKER_TRANSPORT_OPTIONS={
        **SENTINELS,
        "socket_timeout": 10,  # leave a node that has become silent
        "visibility_timeout": 600,  # run a task again that a worker took and never finished
    },
    CELERY_BROKER_CHANNEL_ERROR_RETRY=True,  # else a worker exits if the cluster is unavailable
    CELERY_RESULT_BACKEND=URL,
    CELERY_RESULT_BACKEND_TRANSPORT_OPTIONS=SENTINELS,
    CELERY_RESULT_BACKEND_ALWAYS_RETRY=True,
    CELERY_REDIS_SOCKET_TIMEOUT=10,
    CELERY_TASK_ACKS_LATE=True,  # the machine of a worker can fail, too
)
django.setup()

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task(name="make_invoice")
def make_invoice(order: int) -> str:
    """After a failure a task may run twice, so write it in a way that this does no harm."""
    return f"invoice-{order}.pdf"


def place_order(_request: HttpRequest, order: int) -> JsonResponse:
    """When `delay` returns, a majority of the replicas has the task."""
    return JsonResponse({"task": make_invoice.delay(order).id})


def show_task(_request: HttpRequest, task: str) -> JsonResponse:
    """Any node knows the result."""
    result = app.AsyncResult(task)
    return JsonResponse({"invoice": result.result if result.successful() else None})


urlpatterns = [path("orders/<int:order>", place_order), path("tasks/<task>", show_task)]

if __name__ == "__main__":
    execute_from_command_line()
