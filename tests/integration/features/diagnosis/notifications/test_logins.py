"""Tests the logins that destinations get, and the hint for a refused one."""

import base64

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestra.features.diagnosis.control.notifications.delivery import send_heartbeat, send_message
from orchestra.features.diagnosis.control.notifications.messages import Message
from orchestra.features.diagnosis.model.notifications import escape_hint, read_destination


@pytest.mark.parametrize("scheme", ["http", "ntfy", "heartbeat"])
async def test_a_login_is_sent_as_utf_8(scheme: str) -> None:
    logins = []

    async def refuse(request: web.BaseRequest) -> web.Response:
        logins.append(base64.b64decode(request.headers["Authorization"].split()[1]).decode())
        return web.Response(status=401)

    async with RawTestServer(refuse) as server:
        typed = f"{scheme.replace('heartbeat', 'http')}://mü:Z%E2%82%AC€à%2541@127.0.0.1:{server.port}/x"
        url = read_destination({"url": typed.encode()}).url
        message = Message("info", "Title", ["text"])
        failure = await (send_heartbeat(url) if scheme == "heartbeat" else send_message(url, message))
    assert logins == ["mü:Z€€à%41"]
    assert "%25" in escape_hint(typed, failure.why)


def test_the_hint_needs_a_refused_login_with_an_escape() -> None:
    assert escape_hint("http://me:a%41@host/x", "connection refused") == ""
    assert escape_hint("http://me:Zü@host/a%20b", "it answers with the HTTP status 401") == ""
