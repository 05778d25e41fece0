"""Traefik, a proxy: it takes its routes from Redis, and follows them by keyspace events."""

import redis

from tests.redis.applications.application import JOB_S, Application, JobFailed, Visitor, wait_for

LASTING_ROUTES = [f"lasting-{number}" for number in range(20)]
"""So many that Traefik needs several calls of `SCAN` to read them."""


def keys_of(route):
    """Returns the keys and values of a route, whose path is its name. Traefik itself answers it."""
    return {
        f"traefik/http/routers/{route}/rule": f"Path(`/{route}`)",
        f"traefik/http/routers/{route}/service": "ping@internal",
    }


class Traefik(Application):
    name = "traefik"
    requirements = ("traefik=3.7.1",)

    def install(self):
        self.install_from_conda_forge(*self.requirements)

    def settings(self):
        return {
            "TRAEFIK_ENTRYPOINTS_WEB_ADDRESS": f"127.0.0.1:{self.port}",
            "TRAEFIK_PROVIDERS_REDIS_ENDPOINTS": f"127.0.0.1:{self.redis_port}",
            "TRAEFIK_PING_MANUALROUTING": "true",
            "TRAEFIK_GLOBAL_CHECKNEWVERSION": "false",
            "TRAEFIK_GLOBAL_SENDANONYMOUSUSAGE": "false",
            "TRAEFIK_LOG_NOCOLOR": "true",
        }

    def start(self):
        self.store = self.enter_context(redis.from_url(self.redis, socket_timeout=JOB_S))
        self.visitor = Visitor(self.port)
        for route in LASTING_ROUTES:
            self.store.mset(keys_of(route))
        self.serve("traefik")
        self.wait_for_page(f"/{LASTING_ROUTES[0]}")

    def job(self, number):
        """Add a route, and delete it. Traefik follows each change before the next one is made."""
        route = f"route-{number}"
        try:
            self.store.mset(keys_of(route))
            self.wait_for_route(route, is_served=True)
            self.store.delete(*keys_of(route))
            self.wait_for_route(route, is_served=False)
        except redis.RedisError as error:
            raise JobFailed(f"{route} could not be changed: {error}") from error

    def serves(self, route):
        return self.visitor.ask(f"/{route}", also=[404]) == "OK"

    def wait_for_route(self, route, *, is_served):
        """No outage excuses a change that Traefik misses, or a lasting route that it drops."""
        try:
            wait_for(lambda: self.serves(route) == is_served)
        except JobFailed as error:
            raise AssertionError(f"Traefik has missed a change of {route}") from error
        dropped = [each for each in LASTING_ROUTES if not self.serves(each)]
        assert not dropped, f"Traefik has dropped {dropped}"

    def check_without_outages(self):
        assert " ERR " not in self.output(), "Traefik has logged an error"
