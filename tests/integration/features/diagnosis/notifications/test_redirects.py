"""A redirect is no delivery, since it may lead to a login page."""

import asyncio
import ssl

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestra.features.diagnosis.control.notifications.apprise_process import load_service, send
from orchestra.features.diagnosis.control.notifications.delivery import send_heartbeat
from orchestra.features.diagnosis.control.notifications.messages import Message
from tests.serving_certificates import AUTHORITY, made

pytestmark = [
    # Apprise imports this module on the Pythons that still have it.
    pytest.mark.filterwarnings("ignore:'imghdr' is deprecated:DeprecationWarning"),
    pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning"),
]

MESSAGE = Message("failure", "Title", ["text"])


@pytest.fixture
def tls(tmp_path):
    certificate = made("server", made("Home", None, AUTHORITY), hosts=["127.0.0.1"])
    (tmp_path / "server.pem").write_bytes(certificate.with_key)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem")
    return context


def sign_in_proxy(status, paths):
    async def handle(request):
        paths.append(request.path)
        if request.path == "/login":
            return web.json_response({"room_id": "!room:own.test"})
        return web.json_response({}, status=status, headers={"Location": "/login"})

    return RawTestServer(handle)


@pytest.mark.parametrize("status", [302, 307])
@pytest.mark.parametrize(
    "form",
    [
        "http://{}/hook",
        "http://{}/hook?redirect=yes",
        "apprise://{}/token",
        "form://{}/hook",
        "gotify://{}/token",
        "hassio://{}/token",
        "json://{}/hook",
        "matrix://token@{}/!room:own.test",
        "matrix://ada:token@{}/?mode=slack",
        "mmost://{}/token",
        "ntfy://{}/topic",
        "signal://{}/+15551234567/+15557654321",
        "workflows://{}/workflow/signature?verify=no",
    ],
)
async def test_a_redirected_message_has_failed(form, status, tls):
    paths = []
    server = sign_in_proxy(status, paths)
    await server.start_server(ssl=tls if "verify" in form else None)
    async with server:
        failure = await asyncio.to_thread(send, form.format(f"127.0.0.1:{server.port}"), MESSAGE)
    assert f"redirects with the HTTP status {status}" in failure.why
    assert "/login" not in paths


@pytest.mark.parametrize(
    "url",
    [
        f"discord://{'1' * 18}/{'a' * 64}",
        f"https://discord.com/api/webhooks/{'1' * 18}/{'a' * 64}",
        "gchat://workspace/key/token",
        f"pover://{'u' * 30}@{'a' * 30}",
        "https://hooks.slack.com/services/T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ",
        "tgram://123456789:abcdefg_hijklmnop/100",
    ],
)
def test_a_service_with_a_fixed_server_follows_no_redirect(url):
    """Nothing here is sent."""
    assert load_service(url).redirects is False
    assert load_service(f"{url}?redirect=yes").is_invalid


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_a_redirected_heartbeat_has_failed(status):
    async with sign_in_proxy(status, []) as server:
        assert "redirects" in (await send_heartbeat(str(server.make_url("/alive")))).why


async def test_matrix_finds_its_server_through_a_redirect(tls):
    sent = []

    async def handle(request):
        if request.path == "/.well-known/matrix/client":
            return web.Response(status=301, headers={"Location": "/moved"})
        if request.path == "/moved":
            return web.json_response({"m.homeserver": {"base_url": f"https://{request.host}/home"}})
        if request.method == "PUT":
            sent.append(request.path)
        return web.json_response({"room_id": "!room:own.test"})

    server = RawTestServer(handle)
    await server.start_server(ssl=tls)
    async with server:
        url = f"matrixs://token@127.0.0.1:{server.port}/!room:own.test?verify=no"
        assert await asyncio.to_thread(send, url, MESSAGE) is None
    (path,) = sent
    assert path.startswith("/home/")
