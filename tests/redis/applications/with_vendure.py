"""Vendure, a shop for Node.js: jobs by BullMQ, and cached sessions by ioredis."""

import subprocess

from tests.redis.applications.application import Application, JobFailed, Visitor, wait_for

LOG_IN = 'mutation { login(username: "admin", password: "only-for-this-test") { __typename } }'
RENAME = """mutation ($name: String) {
    updateProduct(input: {id: 1, translations: [{languageCode: en, name: $name}]}) { id }
}"""
SEARCH = "query ($name: String) { search(input: {term: $name}) { items { productName } } }"


class Vendure(Application):
    name = "vendure"
    requirements = (
        *("@vendure/core@3.8.2", "@vendure/job-queue-plugin@3.8.2"),
        *("bullmq@5", "ioredis@5", "sql.js@1"),
    )

    def install(self):
        options = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
        command = ["npm", "install", "--loglevel", "error", "--prefix", self.packages, *options]
        subprocess.run([*command, *self.requirements], check=True)

    def settings(self):
        return {
            "NODE_PATH": self.packages / "node_modules",
            "PORT": self.port,
            "REDIS_PORT": self.redis_port,
            "VENDURE_DISABLE_TELEMETRY": "true",
        }

    def start(self):
        self.serve("node", self.files / "shop.cjs")
        self.wait_for_output("the shop is open")
        self.admin = Visitor(self.port)
        self.ask(LOG_IN)

    def ask(self, query, **variables):
        answer = self.admin.ask("/admin-api", {"query": query, "variables": variables})
        if "errors" in answer:
            raise JobFailed(answer["errors"][0]["message"])
        return answer["data"]

    def job(self, number):
        """Rename a product. The search finds it once a job has updated the index."""
        name = f"teapot{number}x"
        self.ask(RENAME, name=name)

        def found_products():
            return self.ask(SEARCH, name=name)["search"]["items"]

        assert wait_for(found_products) == [{"productName": name}], "other products"
