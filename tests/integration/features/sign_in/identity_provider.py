"""A real OpenID Connect provider for tests: npm's oidc-provider, over HTTPS, with a few users.

    async with identity_provider(tmp_path) as provider:
        await master.good(f"sign-in enable {provider.enable_flags}")
        token = provider.token("ann")

Its login page has the fields `login` and `password`, and the buttons "Sign in" and "Cancel". It asks for no
consent, requires PKCE, and accepts each refresh token only once.
"""

import asyncio
import contextlib
import html
import json
import re
import ssl
import time
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
from joserfc import jwt
from joserfc.jwk import RSAKey

from scripts.installer.programs import EXTERNAL_TOOLS
from tests.integration.installed_tools import program
from tests.needs import require
from tests.serving_certificates import AUTHORITY, Made, made

# A confidential client with its secret, and a public client.
CLIENT_ID = "orchestra"
CLIENT_SECRET = "a secret: with+odd&characters"
PUBLIC_CLIENT_ID = "orchestra-public"
PASSWORD = "password"
# The claims of each user, by login. The login is also the claim `sub`.
USERS = {
    "ann": {"email": "ann@example.com", "email_verified": True, "groups": ["admins", "developers"]},
    "bob": {"email": "bob@example.com", "email_verified": True, "groups": ["developers"]},
    "guest": {"email": "guest@example.org", "email_verified": True, "groups": []},
    "unverified": {"email": "unverified@example.com", "email_verified": False, "groups": ["admins"]},
}


def new_key(key_id: str) -> RSAKey:
    return RSAKey.generate_key(2048, {"kid": key_id})


class IdentityProvider:
    """A running provider. Change the attributes that `__init__` marks as settings with `update`."""

    def __init__(self, process, folder: Path, host: str, listen: str, port: int, authority: Made | None):
        self._process = process
        self._address = {"host": host, "listen": listen, "port": port}
        authority = authority or made("Test provider's CA", None, AUTHORITY)
        self._certificate = made(host, authority, hosts=[host]).with_key.decode()
        self.issuer = ""
        self.ca_pem = authority.pem.decode()
        self.ca_file = folder / "provider-ca.pem"
        self.ca_file.write_text(self.ca_pem)
        self.secret_file = folder / "client-secret"
        self.secret_file.write_text(CLIENT_SECRET + "\n")
        # The number of requests for each path, as of the last `update`.
        self.requests = {}

        # The settings. The first key signs.
        self.keys = [new_key("first")]
        self.users = dict(USERS)
        # A loopback URI matches with any port.
        self.redirect_uris = ["http://localhost", "http://127.0.0.1"]
        self.token_seconds = 3600
        # "up", "down" (refuses connections) or "hanging" (never answers a request).
        self.state = "up"
        # Further responses to serve, by path.
        self.documents = {}
        # Without this, a user's claims are only at the UserInfo endpoint, /me.
        self.has_claims_in_token = True
        # With this, the client secret has to be in the form.
        self.refuses_basic = False
        # The scopes that the clients may request.
        self.scopes = "openid email profile groups offline_access"

    @property
    def enable_flags(self) -> str:
        """The flags of `orchestra sign-in enable` for the confidential client."""
        return f"--issuer {self.issuer} --client-id {CLIENT_ID} --client-secret-file {self.secret_file} --ca-file {self.ca_file}"

    async def update(self, **settings):
        """Changes settings. Sessions and refresh tokens stay valid."""
        assert settings.keys() <= vars(self).keys()
        vars(self).update(settings)
        client = {
            "application_type": "native",
            "redirect_uris": self.redirect_uris,
            "scope": self.scopes,
            "grant_types": [
                "authorization_code",
                "refresh_token",
                "urn:ietf:params:oauth:grant-type:device_code",
            ],
        }
        config = {
            **self._address,
            "certificate": self._certificate,
            "clients": [
                {**client, "client_id": CLIENT_ID, "client_secret": CLIENT_SECRET},
                {**client, "client_id": PUBLIC_CLIENT_ID, "token_endpoint_auth_method": "none"},
            ],
            "keys": [key.as_dict(private=True) for key in self.keys],
            "users": self.users,
            "password": PASSWORD,
            "tokenSeconds": self.token_seconds,
            "state": self.state,
            "documents": self.documents,
            "hasClaimsInToken": self.has_claims_in_token,
            "refusesBasic": self.refuses_basic,
        }
        self._process.stdin.write(json.dumps(config).encode() + b"\n")
        printed = b""
        while not (line := await self._process.stdout.readline()).startswith(b"STATUS "):
            assert line, f"the provider has ended: {printed.decode()}"
            printed += line
        status = json.loads(line.removeprefix(b"STATUS "))
        self.issuer = f"https://{self._address['host']}:{status['port']}"
        self.requests = status["requests"]

    def claims(self, login: str, /, **changes) -> dict:
        """Returns the claims of a user's ID token. A change to `...` removes a claim."""
        now = int(time.time())
        claims = {"iss": self.issuer, "aud": CLIENT_ID, "sub": login, "iat": now, "exp": now + 3600}
        claims |= self.users[login] | changes
        return {name: value for name, value in claims.items() if value is not ...}

    def token(self, login: str, /, key=None, **changes) -> str:
        """Signs an ID token without signing in, by default with the provider's key."""
        key = key or self.keys[0]
        return jwt.encode({"alg": "RS256", "kid": key.kid}, self.claims(login, **changes), key)

    async def visit(self, url: str, login: str, *, stop_at: str = "") -> str:
        """Acts as a browser without a session: follows redirects from `url`, and submits each form.

        An empty `login` cancels. Returns the first URL that begins with `stop_at`, or else the last page's text.
        """
        typed = {"login": login, "password": PASSWORD} if login else {"cancel": "yes"}
        tls = ssl.create_default_context(cadata=self.ca_pem)
        # The certificates lack the key identifiers that Python 3.13 asks for.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        form = None
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:
            for _ in range(20):
                if stop_at and url.startswith(stop_at):
                    return url
                method = "GET" if form is None else "POST"
                async with browser.request(
                    method, url, data=form, ssl=tls, allow_redirects=False
                ) as response:
                    page = await response.text()
                form = None
                if "location" in response.headers:
                    url = urljoin(url, response.headers["location"])
                elif "<form" in page:
                    action = re.search(r'<form[^>]* action="([^"]+)"', page)
                    url = urljoin(url, html.unescape(action[1])) if action else url
                    hidden = re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', page)
                    form = dict(hidden) or typed
                else:
                    return page
        raise AssertionError(f"signing in does not end: {page}")


@contextlib.asynccontextmanager
async def identity_provider(
    folder: Path,
    *,
    host: str = "127.0.0.1",
    listen: str = "127.0.0.1",
    port: int = 0,
    authority: Made | None = None,
    prefix=(),
):
    """Runs a provider, by default on a free port and with a new certificate authority.

    `host` is the name or address in its issuer URL. `prefix` precedes its command, as `ip netns exec NAME` does.
    """
    require("node")
    script = EXTERNAL_TOOLS / "oidc_provider" / "server.mjs"
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *prefix,
        "node",
        script,
        program("oidc-provider"),
        stdin=pipe,
        stdout=pipe,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        provider = IdentityProvider(process, folder, host, listen, port, authority)
        await provider.update()
        yield provider
    finally:
        process.stdin.close()
        await process.communicate()
