"""Opens pages in the Chromium or Chrome of this machine, which the variable `CHROMIUM` may name.

Without one a test fails, unless `CHROMIUM_IS_OPTIONAL` is set: then it is skipped.
"""

import os
import shutil
from contextlib import contextmanager

import pytest
import trio

PROGRAMS = (
    "chromium",
    "chromium-browser",
    "google-chrome",
    "chrome",
    "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
)
FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)
PATIENCE_MS = 60_000


class Browser:
    """A running Chromium whose pages begin at one URL. `faults` collects their errors.

    `questions` collects the pages that have asked before they were left; the answer is yes.
    """

    def __init__(self, chromium, url):
        self.chromium = chromium
        self.url = url
        self.faults = []
        self.questions = []

    def page(self, **options):
        page = self.chromium.new_context(**options).new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.on("pageerror", lambda error: self.faults.append(str(error)))
        page.on("console", self.hear)
        page.on("dialog", self.answer)
        page.goto(self.url)
        return page

    def answer(self, dialog):
        if dialog.type == "beforeunload":
            self.questions.append(dialog.page.url)
            dialog.accept()
        else:
            self.faults.append(dialog.message)

    def hear(self, said):
        """Record an error of the console, unless it is a refused request, which the page shows."""
        if said.type == "error" and "Failed to load resource" not in said.text:
            self.faults.append(said.text)


def find_chromium():
    """Return the path of the browser, or end the test."""
    if named := os.environ.get("CHROMIUM"):
        return shutil.which(named) or pytest.fail(f"CHROMIUM names no program: {named}")
    for path in filter(None, map(shutil.which, PROGRAMS)):
        return path
    end = pytest.skip if os.environ.get("CHROMIUM_IS_OPTIONAL") else pytest.fail
    return end("no Chromium was found: install it, or name it in CHROMIUM")


@contextmanager
def open_browser(url):
    """Run a browser. This blocks, since Playwright knows no trio."""
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - slow, and few tests need it

    path = find_chromium()
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=path, args=FLAGS)
        yield Browser(chromium, url)
        chromium.close()


async def in_browser(address, look, *args):
    """Call `look` in a thread, with a browser for the console of a node. Returns its faults."""

    def run():
        with open_browser(f"http://{address}/") as browser:
            look(browser, *args)
            return browser.faults

    return await trio.to_thread.run_sync(run)
