"""A member's page shows what each of its six actors knows."""

import re

import pytest

from tests.management.http.console.kit import REDIS_PORTS, post, running_cluster

pytestmark = pytest.mark.browser


def test_the_state_follows_an_outage_and_a_stuck_actor_is_reported(page):
    with running_cluster(3, options=(*REDIS_PORTS[:-1], "--chaos")) as cluster:
        page.goto(cluster.url("node/n2"))
        sections = page.locator(".actor-state details")
        sections.first.wait_for()
        assert sections.count() == 6
        for each in sections.all():
            each.locator("summary").click()
            each.locator("dd, tbody td").first.wait_for()
        detector, hints = (sections.filter(has_text=x).first for x in ("Failure det", "Hint queue"))
        detector.get_by_role("row", name=re.compile("^n3 alive")).wait_for()

        cluster.run(cluster["n3"].kill)
        detector.get_by_role("row", name=re.compile("^n3 dead")).wait_for()
        with cluster.redis("n2") as cache:
            cache.mset({f"key{at}": at for at in range(30)})
        hints.get_by_role("row", name=re.compile("^n3 30 ")).wait_for()

        post(page, cluster, "/dist/faults", {"action": "freeze", "actor": "hint_queue"}, "n2")
        hints.get_by_text("hint_queue is stuck").wait_for()
        post(page, cluster, "/dist/faults", {"action": "clear"}, "n2")
        page.goto("about:blank")
