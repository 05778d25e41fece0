"""The report of a run on real processes."""

import pytest

from chaos.__main__ import main

pytestmark = pytest.mark.browser

SCENARIO = """
NODES = 3

async def scenario(world):
    async with world.client() as client:
        await client.set("cart", client.new_value())
    for node in await world.power_cut():
        await world.restart(node)
    await world.sleep(5)
    async with world.client() as client:
        await client.get("cart")
"""


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    folder = tmp_path_factory.mktemp("processes")
    (folder / "forgetful.py").write_text(SCENARIO)
    line = ["run", folder / "forgetful.py", "--processes", "--trace", folder / "traces"]
    assert main([*map(str, line), "--report", str(folder / "report.html")]) == 1
    return folder / "report.html"


def test_it_shows_the_violation_faults_and_calls_and_offers_no_messages(report, page):
    page.goto(report.as_uri())
    assert page.inner_text("#summary .verdict") == "VIOLATED"
    assert "real seconds" in page.inner_text("#summary")
    page.get_by_role("button", name="the whole run").click()
    page.locator(".big .span-name").get_by_text("power cut").first.wait_for()
    assert page.locator(".big .accused").count() == 2
    page.locator(".big .operation.set").click(force=True)
    page.locator("#details").get_by_text("set c1-1").wait_for()
    assert page.get_by_role("button", name="show the messages").count() == 0
    assert "This run kept no messages." in page.inner_text("#messages")
    assert page.locator("#counters td").first.is_visible()
    assert page.locator("#errors").is_hidden()
