"""The real oauth2-proxy protects an application, with the two Ingresses from its documentation."""

import asyncio
import base64
import contextlib
import json
import time
from urllib.parse import parse_qs, urlencode, urlsplit

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from orchestra.pb import core
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import UPGRADE, pem, read_message
from tests.needs import needs
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

pytestmark = needs("oauth2-proxy")


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class IdentityProvider:
    """An OpenID Connect provider. The code for a token is the user's email address."""

    def __init__(self):
        self.url = ""
        self._key = rsa.generate_private_key(65537, 2048)

    async def serve(self, reader, writer):
        with contextlib.closing(writer):
            request = await read_message(reader)
            body = json.dumps(self._answer(request)).encode()
            head = f"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
            writer.write(f"{head}\r\nconnection: close\r\n\r\n".encode() + body)

    def _answer(self, request):
        if request.target == "/keys":
            modulus = self._key.public_key().public_numbers().n.to_bytes(256)
            return {"keys": [{"kty": "RSA", "alg": "RS256", "n": encoded(modulus), "e": "AQAB"}]}
        if request.target == "/token":
            token = self._id_token(parse_qs(request.body.decode())["code"][0])
            return {"access_token": "access", "token_type": "Bearer", "expires_in": 3600, "id_token": token}
        paths = {"authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys"}
        return {"issuer": self.url} | {name: self.url + path for name, path in paths.items()}

    def _id_token(self, email):
        claims = {"iss": self.url, "aud": "app", "sub": "1", "exp": int(time.time()) + 3600}
        claims |= {"email": email, "email_verified": True, "preferred_username": "ann"}
        # So many groups that oauth2-proxy has to split its session cookie.
        claims["groups"] = [encoded(self._key.sign(bytes([number]), *SIGNING))[:30] for number in range(45)]
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
        return f"{signed}.{encoded(self._key.sign(signed.encode(), *SIGNING))}"


SIGNING = (padding.PKCS1v15(), hashes.SHA256())


class Browser:
    """Keeps the cookies of https://app.org."""

    def __init__(self, rig):
        self._rig = rig
        self.cookies = {}

    async def get(self, url, headers=()):
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items() if value)
        target = url.removeprefix("https://app.org")
        response = await self._rig.ask("app.org", target, [("Cookie", cookie), *headers], sni="app.org")
        self.cookies |= dict(each.partition(";")[0].split("=", 1) for each in response.all("set-cookie"))
        return response

    async def sign_in(self, url, email):
        """Follows the redirects to the provider, and returns the response to the provider's redirect back."""
        for _ in range(2):
            (url,) = (await self.get(url)).all("location")
        query = parse_qs(urlsplit(url).query)
        return await self.get(
            f"{query['redirect_uri'][0]}?{urlencode({'code': email, 'state': query['state'][0]})}"
        )


@pytest.fixture
async def oauth2_proxy(rig, tmp_path):
    provider = IdentityProvider()
    server = await asyncio.start_server(provider.serve, "127.0.0.1", 0)
    provider.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    port = rig.closed_port()
    flags = {
        "http-address": f"127.0.0.1:{port}",
        "provider": "oidc",
        "oidc-issuer-url": provider.url,
        "client-id": "app",
        "client-secret": "secret",
        "cookie-secret": "0123456789abcdef",
        "cookie-refresh": "1h",
        "email-domain": "example.org",
        "reverse-proxy": "true",
        "set-xauthrequest": "true",
        "set-authorization-header": "true",
        "upstream": "static://202",
    }
    arguments = (f"--{name}={value}" for name, value in flags.items())
    with (tmp_path / "oauth2-proxy.log").open("w") as log:
        process = await asyncio.create_subprocess_exec("oauth2-proxy", *arguments, stdout=log, stderr=log)
    rig.set_endpoints("oauth2-proxy", ("127.0.0.1", port))
    yield process
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()
    server.close()


async def test_signing_in_and_out(rig, oauth2_proxy):
    await rig.services("web")
    chain, marker, key = pem("app.org").partition(b"-----BEGIN PRIVATE")
    certificate = core.Secret(
        metadata={"namespace": "default", "name": "tls"}, data={"tls.crt": chain, "tls.key": marker + key}
    )
    protected = ingress(
        "app",
        "app.org/ web",
        tls={"tls": ["app.org"]},
        auth_url="https://$host/oauth2/auth",
        auth_signin="https://$host/oauth2/start?rd=$escaped_request_uri",
        auth_response_headers="X-Auth-Request-Email, Authorization",
    )
    login = ingress("login", "app.org/oauth2 oauth2-proxy", tls={"tls": ["app.org"]})
    assert await serve(rig, service("web"), service("oauth2-proxy"), certificate, protected, login) == []
    browser = Browser(rig)
    forged = [("X-Auth-Request-Email", "root@example.org")]
    await until(lambda: browser.get("/", forged), lambda response: response.status == 302)
    # The redirect to HTTPS comes before the authentication.
    assert (await rig.ask("app.org", "/x")).all("location") == ["https://app.org/x"]

    assert (await browser.sign_in("/", "eve@elsewhere.org")).status == 403
    assert (await browser.get("/")).status == 302
    assert (await browser.sign_in("/page?a=1&b=2", "ann@example.org")).all("location") == ["/page?a=1&b=2"]
    assert browser.cookies["_oauth2_proxy_1"]
    received = (await browser.get("/page", forged)).received
    assert received.all("x-auth-request-email") == ["ann@example.org"]
    assert received.all("authorization")[0].startswith("Bearer ey")
    assert (await browser.get("/socket", UPGRADE)).status == 101

    session = dict(browser.cookies)
    await browser.get("/oauth2/sign_out")
    assert (await browser.get("/page")).status == 302
    browser.cookies = session
    oauth2_proxy.kill()
    await oauth2_proxy.wait()
    rig.set_endpoints("oauth2-proxy")
    await rig.apply()
    assert (await browser.get("/page")).status == 500
