"""Superset: Celery runs the queries of SQL Lab, and each result is one large value."""

import hashlib
import re
import sqlite3
from contextlib import closing

from tests.redis.applications.application import Application, JobFailed, Visitor, wait_for

ROWS = 50_000
"""Their result has about 2 MB, even when it is compressed."""
ADMIN = {"username": "admin", "password": "only-for-this-test"}


def receipts():
    return [hashlib.sha256(b"%d" % row).hexdigest() for row in range(ROWS)]


class Superset(Application):
    name = "superset"
    requirements = (
        "apache-superset==6.1.0",
        *("celery==5.5.*", "flask-caching==2.3.*"),  # it fails with newer ones, also at Redis
        *("rich", "cachetools"),
    )

    def settings(self):
        return {"REDIS_URL": self.redis, "FLASK_APP": "superset"}

    def prepare(self):
        with closing(sqlite3.connect(self.folder / "sales.db")) as sales, sales:
            sales.execute("CREATE TABLE sales (id INTEGER PRIMARY KEY, receipt TEXT)")
            sales.executemany("INSERT INTO sales VALUES (?, ?)", enumerate(receipts()))
        admin = {**ADMIN, "firstname": "A", "lastname": "B", "email": "admin@shop.example"}
        self.run("superset", "db", "upgrade")
        self.run("superset", "fab", "create-admin", *(f"--{x}={y}" for x, y in admin.items()))
        self.run("superset", "init")

    def start(self):
        address = f"127.0.0.1:{self.port}"
        self.serve("gunicorn", "superset.app:create_app()", "--timeout", 300, "--bind", address)
        self.serve("celery", "-A", "superset.tasks.celery_app:app", "worker", "-c", 1, "-l", "info")
        self.wait_for_output(" ready.")
        self.wait_for_page("/health")
        self.analyst = Visitor(self.port)
        page = self.analyst.ask("/login/")
        token = re.search(r'name="csrf_token"[^>]*value="([^"]+)"', page)[1]
        self.analyst.headers["X-CSRFToken"] = token
        self.analyst.ask("/login/", form={**ADMIN, "csrf_token": token})
        database = {
            "database_name": "sales",
            "sqlalchemy_uri": f"sqlite:///{self.folder}/sales.db",
            "allow_run_async": True,
        }
        self.database = self.analyst.ask("/api/v1/database/", database)["id"]

    def job(self, number):
        """Let the worker run a query, and fetch all of its rows."""
        request = {
            "database_id": self.database,
            "sql": f"SELECT receipt, {number} AS job FROM sales ORDER BY id",
            "runAsync": True,
        }
        query = self.analyst.ask("/api/v1/sqllab/execute/", request)["query"]["queryId"]

        def key_of_result():
            state = self.analyst.ask(f"/api/v1/query/{query}")["result"]
            if state["status"] == "failed":
                raise JobFailed(state["error_message"])
            return state["status"] == "success" and state["results_key"]

        key = wait_for(key_of_result, pause_s=0.2)
        rows = self.analyst.ask(f"/api/v1/sqllab/results/?q=(key:'{key}')")["data"]
        assert rows == [{"receipt": each, "job": number} for each in receipts()], "other rows"
