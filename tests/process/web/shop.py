"""A site that keeps one number per page in a shared near cache, for three frameworks.

`/KEY` reads a number and `/KEY/NUMBER` writes it. Each response says when the cache call began and
ended, on a clock that all processes share.
"""

import os
import time
from contextlib import asynccontextmanager
from pathlib import Path

import flask
import flask_caching
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.cache import cache as django_cache
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from cluster.client.asyncio import Near, connect
from cluster.client.near import shared_file

shared_file.DIRECTORY = Path(os.environ["SHOP_DIRECTORY"])
NODES = os.environ["SHOP_NODES"].split(",")
OPTIONS = {"near": Near(shared=True, bytes=1 << 20), "timeout": float(os.environ["SHOP_TIMEOUT"])}


def page_of(number):
    """Small and large values are stored differently, so they alternate."""
    return f"{number} " * (1 + number % 2 * 500)


def report(cache, began, page):
    ended, near = time.monotonic(), cache.statistics().near
    return {
        "page": page,
        "began": began,
        "ended": ended,
        "pid": os.getpid(),
        "hits": near.hits,
        "misses": near.misses,
    }


def visit(cache, key, number=None):
    began = time.monotonic()
    if number is None:
        return report(cache, began, cache.get(key))
    cache.set(key, page_of(number))
    return report(cache, began, page_of(number))


def django_view(_request, **arguments):
    return JsonResponse(visit(django_cache, **arguments))


urlpatterns = [path("<key>", django_view), path("<key>/<int:number>", django_view)]
BACKEND = {"BACKEND": "cluster.client.django.Cache", "LOCATION": NODES, "OPTIONS": OPTIONS}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], CACHES={"default": BACKEND})
django_asgi = get_asgi_application


def django_wsgi():
    django_cache.set("loaded", 1)  # with --preload, workers inherit a cache that is in use
    return get_wsgi_application()


def flask_app():
    app = flask.Flask(__name__)
    app.config.update(
        CACHE_TYPE="cluster.client.flask.caching", CACHE_ARGS=NODES, CACHE_OPTIONS=OPTIONS
    )
    cache = flask_caching.Cache(app)

    @app.get("/<key>")
    @app.get("/<key>/<int:number>")
    def view(**arguments):
        return visit(cache.cache, **arguments)

    return app


def starlette_app():
    @asynccontextmanager
    async def lifespan(app):
        async with connect(*NODES, **OPTIONS) as app.state.cache:
            yield

    async def view(request):
        cache, began = request.app.state.cache, time.monotonic()
        key, number = map(request.path_params.get, ("key", "number"))
        if number is None:
            return JSONResponse(report(cache, began, await cache.get(key)))
        await cache.set(key, page_of(number))
        return JSONResponse(report(cache, began, page_of(number)))

    routes = [Route("/{key}", view), Route("/{key}/{number:int}", view)]
    return Starlette(routes=routes, lifespan=lifespan)
