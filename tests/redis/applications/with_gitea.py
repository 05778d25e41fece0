"""Gitea, written in Go: sessions, cache, queues and locks by go-redis."""

import base64
import os

from tests.redis.applications.application import Application, Visitor, wait_for

PASSWORD = "only-for-this-test"
GITEA = ("gitea", "--config", "app.ini")
SETTINGS = """
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
DISABLE_SSH = true
OFFLINE_MODE = true
[cron.update_checker]
ENABLED = false
[security]
INSTALL_LOCK = true
[database]
DB_TYPE = sqlite3
[cache]
ADAPTER = redis
HOST = {redis}/0
[session]
PROVIDER = redis
; As docs/redis.md advises: after a timeout, Gitea may overwrite a session with an empty one
PROVIDER_CONFIG = {redis}/0?read_timeout=30s
[queue]
TYPE = redis
CONN_STR = {redis}/0
[global_lock]
SERVICE_TYPE = redis
SERVICE_CONN_STR = {redis}/0
"""


class Gitea(Application):
    name = "gitea"
    requirements = ("gitea=1.25.5",)
    user = "nobody" if os.geteuid() == 0 else None  # Gitea does not run as root

    def install(self):
        self.install_from_conda_forge(*self.requirements)

    def settings(self):
        return {"GITEA_WORK_DIR": self.folder}

    def write_settings(self):
        (self.folder / "app.ini").write_text(SETTINGS.format(port=self.port, redis=self.redis))

    def prepare(self):
        self.write_settings()
        self.run(*GITEA, "migrate")
        account = ("--username=ada", f"--password={PASSWORD}", "--email=ada@code.example")
        self.run(*GITEA, "admin", "user", "create", *account, "--must-change-password=false")

    def start(self):
        self.write_settings()
        self.serve(*GITEA, "web")
        self.wait_for_page("/api/healthz")
        credentials = base64.b64encode(f"ada:{PASSWORD}".encode()).decode()
        self.api = Visitor(self.port, {"Authorization": f"Basic {credentials}"})
        self.api.ask("/api/v1/user/repos", {"name": "engine", "private": True})
        self.browser = Visitor(self.port)
        self.browser.ask("/user/login", form={"user_name": "ada", "password": PASSWORD})

    def job(self, number):
        """Open an issue. The session of the start finds it, once a queue has had it indexed."""
        issue = self.api.ask("/api/v1/repos/ada/engine/issues", {"title": f"cog {number}"})
        link = f'href="/ada/engine/issues/{issue["number"]}"'

        def is_issue_found():
            return link in self.browser.ask("/ada/engine/issues?q=cog&sort=latest")

        wait_for(is_issue_found, pause_s=0.1)
