"""A Django service whose Celery tasks, cache and sessions share one Redis address."""

import os

import django
from celery import Celery
from django.conf import settings
from django.core.cache import cache
from django.core.management import execute_from_command_line
from django.http import HttpRequest, JsonResponse
from django.urls import path

REDIS = os.environ.get("REDIS_URL", "redis://127.0.0.1:10946")
BACKEND = "django.core.cache.backends.redis.RedisCache"

settings.configure(  # in a project, these stand in settings.py
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    SECRET_KEY=os.environ.get("SECRET_KEY", "for the example only"),
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    CACHES={  # with --resp-ordered-evict 1, only the first is ever evicted
        "default": {"BACKEND": BACKEND, "LOCATION": f"{REDIS}/1?retry_on_timeout=yes"},
        "sessions": {"BACKEND": BACKEND, "LOCATION": f"{REDIS}/2?retry_on_timeout=yes"},
    },
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="sessions",
    CELERY_BROKER_URL=f"{REDIS}/0",
    CELERY_BROKER_TRANSPORT_OPTIONS={
        "socket_timeout": 10,  # leave a node that has become silent
        "visibility_timeout": 600,  # run a task again that a worker took and never finished
    },
    CELERY_BROKER_CHANNEL_ERROR_RETRY=True,  # else a worker exits if the cluster is unavailable
    CELERY_RESULT_BACKEND=f"{REDIS}/0",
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


def show_price(_request: HttpRequest, product: int) -> JsonResponse:
    """A price that has been evicted is computed again."""
    return JsonResponse({"price": cache.get_or_set(f"price:{product}", lambda: 10 * product)})


def place_order(request: HttpRequest, order: int) -> JsonResponse:
    """When `delay` returns, a majority of the replicas has the task."""
    request.session["task"] = make_invoice.delay(order).id
    return JsonResponse({"task": request.session["task"]})


def show_invoice(request: HttpRequest) -> JsonResponse:
    """Any node knows the session and the result."""
    task = request.session.get("task")
    result = app.AsyncResult(task) if task else None
    return JsonResponse({"invoice": result.result if result and result.successful() else None})


urlpatterns = [
    path("prices/<int:product>", show_price),
    path("orders/<int:order>", place_order),
    path("invoice", show_invoice),
]

if __name__ == "__main__":
    execute_from_command_line()
