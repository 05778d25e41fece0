"""Prefect: events go through streams, and background services through docket."""

from tests.kit.ports import free_port
from tests.redis.applications.application import Application, Visitor, wait_for

TASKS = 10


class Prefect(Application):
    name = "prefect"
    requirements = ("prefect==3.9.9", "prefect-redis==0.3.2", "orjson")  # it needs that, too

    def settings(self):
        return {
            "PREFECT_API_URL": f"http://127.0.0.1:{self.port}/api",
            "PREFECT_MESSAGING_BROKER": "prefect_redis.messaging",
            "PREFECT_MESSAGING_CACHE": "prefect_redis.messaging",
            "PREFECT_SERVER_EVENTS_CAUSAL_ORDERING": "prefect_redis.ordering",
            "PREFECT_SERVER_CONCURRENCY_LEASE_STORAGE": "prefect_redis.lease_storage",
            "PREFECT_REDIS_MESSAGING_URL": f"{self.redis}/0",
            "PREFECT_SERVER_DOCKET_URL": f"{self.redis}/1",
            "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
            "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
            "PREFECT_SERVER_UI_ENABLED": "false",
        }

    def prepare(self):
        self.run("prefect", "server", "database", "upgrade", "--yes")

    def start(self):
        self.flows_port = free_port()
        self.serve("prefect", "server", "start", "--host", "127.0.0.1", "--port", self.port)
        self.wait_for_page("/api/health")
        self.serve("uvicorn", "flows:app", "--host", "127.0.0.1", "--port", self.flows_port)
        self.wait_for_page("/openapi.json", self.flows_port)

    def job(self, _number):
        """Run a flow. The server learns of its tasks only by events."""
        run = Visitor(self.flows_port).ask(f"/squares/{TASKS}", {})
        completed = {
            "flow_runs": {"id": {"any_": [run]}},
            "task_runs": {"state": {"type": {"any_": ["COMPLETED"]}}},
        }

        def are_tasks_recorded():
            return Visitor(self.port).ask("/api/task_runs/count", completed) == TASKS

        wait_for(are_tasks_recorded, pause_s=0.2)
