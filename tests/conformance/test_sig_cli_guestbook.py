"""sig-cli: an application of several tiers, typed."""

import asyncio
import urllib.request
from pathlib import Path

import pytest

from tests.conformance.place import Place
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("network"), needs_pod_network]


def page(address: str, form: bytes | None = None) -> bytes:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{address}:8080/", form, DEADLINE_SECONDS) as answer:
        return answer.read()


async def test_guestbook_application(place: Place) -> None:
    """Guestbook application"""
    await place.type(f"create -f {Path(__file__).parents[2] / 'examples/guestbook.yaml'}")
    # A page is ready once it reaches the store by its Service's name.
    await place.ready_pods("guestbook", 3)
    listed = await place.type(
        "get pods -l app=guestbook --template '{{range .items}}{{.status.podIP}} {{end}}'"
    )
    writer, _, reader = listed.split()
    await asyncio.to_thread(page, writer, b"message=hello")
    assert b"<li>hello</li>" in await asyncio.to_thread(page, reader)
