"""Sidekiq, for Ruby: jobs that run at once, at a given time, and after a failure."""

import re
import shutil
from collections import Counter
from contextlib import suppress

from tests.redis.applications.application import Application, JobFailed, Visitor, wait_for

PLAIN_JOBS = 100


class Sidekiq(Application):
    name = "sidekiq"
    requirements = ("ruby-sidekiq",)

    def install(self):
        """It is a package of the system, so this only looks for it."""
        assert shutil.which("sidekiq"), f"install it by `apt-get install {self.requirements[0]}`"

    def settings(self):
        return {"REDIS_URL": f"{self.redis}/0", "PORT": self.port}

    def start(self):
        for file in ("enqueued", "failed", "done"):
            (self.folder / file).touch()
        self.lost = set()
        self.serve("sidekiq", "--require", self.files / "jobs.rb")
        self.serve("ruby", self.files / "shop.rb")
        self.shop = Visitor(self.port)
        self.wait_for_page("/statistics")

        def has_worker_started():
            self.check_processes()
            return self.shop.ask("/statistics")["processes_size"]

        wait_for(has_worker_started, pause_s=0.5)

    def names_in(self, file):
        return (self.folder / file).read_text().splitlines()

    def job(self, number):
        """Enqueue jobs one by one, and wait for the plain ones. The other two take seconds."""
        plain = [f"plain {number}.{part}" for part in range(PLAIN_JOBS)]
        self.shop.ask("/enqueue", [f"scheduled {number}", f"retried {number}", *plain])

        def have_plain_jobs_run():
            return {*plain} <= {*self.names_in("done")}

        wait_for(have_plain_jobs_run, pause_s=0.01)

    def wait_for_all_jobs(self):
        """Returns the names of those that have still not run."""

        def missing():
            return {*self.names_in("enqueued")} - {*self.names_in("done")} - self.lost

        with suppress(JobFailed):
            wait_for(lambda: not missing(), pause_s=0.5)
        return missing()

    def check_without_outages(self):
        """Each job has run once, Sidekiq has counted them, and it has logged no complaint."""
        self.wait_for_all_jobs()
        enqueued = self.names_in("enqueued")
        done = self.names_in("done")
        assert Counter(done) == Counter(enqueued), "jobs were lost, or have run twice"
        failures = sum(name.startswith("retried") for name in enqueued)
        expected = {
            "processed": len(enqueued) + failures,
            "failed": failures,
            "enqueued": 0,
            "scheduled_size": 0,
            "retry_size": 0,
            "dead_size": 0,
            "processes_size": 1,
        }
        with suppress(JobFailed):  # the next heartbeat stores the counts
            wait_for(lambda: self.shop.ask("/statistics") == expected, pause_s=0.5)
        statistics = self.shop.ask("/statistics")
        assert statistics == expected, f"Sidekiq has counted {statistics}, and not {expected}"
        complaints = re.findall(r".*\b(?:WARN|ERROR)\b.*", self.output())
        assert not complaints, f"the log has {complaints[0]!r}"

    def check_after_outage(self):
        """Each job has run, but for the one that Sidekiq's scheduler may have been moving.

        The scheduler removes a job that is due by a script, and then pushes it. It loses that job
        if the script's answer does not arrive, with Redis too.
        """
        lost = self.wait_for_all_jobs()
        complaint = f"these jobs were lost: {sorted(lost)}"
        assert not any(name.startswith("plain") for name in lost), complaint
        assert len(lost) <= 1, complaint
        self.lost |= lost
        runs = Counter(self.names_in("done"))
        repeats = runs.total() - len(runs)
        return f"so far {len(runs)} jobs of Sidekiq, {repeats} repeats, {len(self.lost)} lost"
