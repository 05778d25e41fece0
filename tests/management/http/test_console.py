"""The files of the console: whole, typed, and with a policy that they obey."""

import re

import pytest

from cluster.management.http.console import FOLDER, POLICY
from tests.gateway.kit.identities import known
from tests.management.http.test_actor import served

FILES = sorted(FOLDER.iterdir())


async def test_the_page_is_there_for_everybody_and_its_data_is_not():
    async with served(identities=known()) as (_, get):
        page = await get("/")
        assert page.status == 200
        assert page.headers["content-type"] == "text/html; charset=utf-8"
        assert page.body == (FOLDER / "index.html").read_bytes()
        assert (await get("/cluster/overview")).status == 401


async def test_every_file_is_served_and_can_be_cached():
    async with served() as (_, get):
        for path in FILES:
            address = "/" if path.name == "index.html" else f"/console/{path.name}"
            request = f"GET {address} HTTP/1.1"
            reply = await get(address)
            assert (reply.status, reply.body) == (200, path.read_bytes()), request
            again = await get(address, headers=f"If-None-Match: {reply.headers['etag']}\r\n")
            assert (again.status, again.body) == (304, b""), request


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.name)
def test_files_load_nothing_from_elsewhere_and_make_no_html_of_text(path):
    text = path.read_text()
    addresses = {*re.findall(r"https?://[^\s\"'`]+", text)}
    assert addresses <= {"http://www.w3.org/2000/svg"}
    assert not re.search(r"innerHTML|outerHTML|insertAdjacent|document\.write|\beval\b", text)
    assert not re.search(r"<[^>]+\s(on\w+|style)=", text), "the policy forbids it"


def test_files_refer_to_files_that_exist():
    names = {path.name for path in FILES}
    for path in FILES:
        text = path.read_text()
        found = re.findall(r"from \"\./([^\"]+)\"", text) + re.findall(r"/console/([\w.]+)", text)
        assert names.issuperset(found), path.name


def test_the_policy_is_strict():
    assert "default-src 'none'" in POLICY
    assert "unsafe" not in POLICY
