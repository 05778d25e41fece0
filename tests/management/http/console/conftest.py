import pytest

from tests.kit.browser import open_browser


@pytest.fixture(scope="module")
def browser():
    with open_browser("about:blank") as opened:
        yield opened


@pytest.fixture
def page(browser):
    browser.faults.clear()
    page = browser.page()
    yield page
    page.unroute_all(behavior="ignoreErrors")
    page.context.close()
    assert browser.faults == []
