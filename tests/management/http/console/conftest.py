"""The tests of a module share one tab, because a new one costs more than most of them."""

import pytest

from tests.kit.browser import open_browser

DESKTOP = {"width": 1280, "height": 800}


@pytest.fixture(scope="module")
def browser():
    with open_browser("about:blank") as opened:
        yield opened


@pytest.fixture(scope="module")
def tab(browser):
    return browser.page()


@pytest.fixture
def page(browser, tab):
    browser.faults.clear()
    browser.questions.clear()
    tab.set_viewport_size(DESKTOP)
    yield tab
    tab.unroute_all(behavior="ignoreErrors")
    if tab.url.startswith("http"):
        tab.evaluate("sessionStorage.clear()")
    tab.goto("about:blank")
    tab.context.set_offline(False)
    assert browser.faults == []
