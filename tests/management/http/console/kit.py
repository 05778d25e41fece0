"""Real nodes for blocking tests, and the steps that browser tests share."""

import threading
from concurrent.futures import Future
from contextlib import contextmanager

import redis
import trio

from cluster.launch import launch_cluster

PHONE = {"width": 390, "height": 844}
REDIS_PORTS = ("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0", "--request-timeout=30s")


class Cluster:
    """A cluster whose launcher runs in another thread."""

    def __init__(self, nodes):
        self.nodes = nodes
        self._token = trio.lowlevel.current_trio_token()

    def __getitem__(self, node_id):
        return self.nodes.node(node_id)

    def run(self, function, *arguments):
        return trio.from_thread.run(function, *arguments, trio_token=self._token)

    def url(self, place="", node="n1"):
        return f"http://{self[node].http}/#/{place}"

    def redis(self, node="n1", *, ordered=False):
        address = self[node].resp_ordered if ordered else self[node].resp
        return redis.from_url(f"redis://{address}", socket_timeout=60)


@contextmanager
def running_cluster(count, **options):
    started, finished = Future(), threading.Event()

    async def launch():
        async with launch_cluster(count, **options) as nodes:
            started.set_result(Cluster(nodes))
            await trio.to_thread.run_sync(finished.wait)

    def run():
        try:
            trio.run(launch)
        except BaseException as error:
            if started.done():
                raise
            started.set_exception(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield started.result()
    finally:
        finished.set()
        thread.join()


def on_own_hosts(count):
    """Addresses that give each node a host of its own. Linux routes all of 127/8 to loopback."""
    return [(f"127.0.0.{10 + number}:0",) * 2 for number in range(1, count + 1)]


def post(page, cluster, path, body, node="n1"):
    """Give an order as another operator would."""
    response = page.request.post(f"http://{cluster[node].http}{path}", data=body)
    assert response.ok, response.text()


def tab_to(page, target):
    """Press Tab until an element has the focus."""
    target.wait_for()
    for _ in range(100):
        if target.evaluate("each => each === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"the keyboard does not reach {target}")


def go_to(page, name):
    page.get_by_role("navigation").get_by_role("link", name=name).click()


def search(page, text):
    page.get_by_role("searchbox").fill(text)
    page.keyboard.press("Enter")


def refresh(page):
    page.get_by_role("button", name="Refresh").click()


def rows_of(page, table):
    rows = page.get_by_role("table", name=table).locator("tbody tr")
    rows.first.wait_for()
    return [[cell.strip() for cell in each.split("\t")] for each in rows.all_inner_texts()]


def value_of(page):
    return page.get_by_label("Value", exact=True)


def open_key(page, cluster, name):
    page.goto(cluster.url(f"keys///{name}"))
    page.get_by_title(name, exact=True).click()
    page.get_by_role("heading", name=name, exact=True).wait_for()
    value_of(page).wait_for()


def hold(page, pattern):
    """Hold back the replies to some requests. Returns a list of functions that release them."""
    held = []

    def keep(route):
        response = route.fetch()
        held.append(lambda: route.fulfill(response=response))

    page.route(pattern, keep)
    return held


def lose_replies(page, pattern):
    """Let requests reach the node, and drop its replies."""
    page.route(pattern, lambda route: (route.fetch(), route.abort()))


def wait_until(page, condition):
    for _ in range(600):
        if condition():
            return
        page.wait_for_timeout(100)
    raise AssertionError("the condition was not met within a minute")
