"""A dashboard session that began at the provider, on one master: its lifetime, its renewal, and bad requests."""

import asyncio
import json
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest

from orchestra.base.errors import Unauthorized
from orchestra.objects.kinds import SECRET
from orchestra.security.auth.limits import CallerLimits
from tests.integration.access.secure_master import secure_master
from tests.integration.features.sign_in.identity_provider import USERS
from tests.unit.features.ingress.control.ingresses.signing_in import dashboard, protected
from tests.waiting import until

CALLBACK = "https://dash.org/sign-in/callback"


class Visitor:
    """Sends the requests that the proxy would forward, and keeps the cookies."""

    def __init__(self, master, provider):
        self.master = master
        self.provider = provider
        self.cookies = {}

    async def ask(self, target, method="GET", token=""):
        url = f"http://{self.master.address}/dashboard/{target}"
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        headers = {"cookie": cookie, "authorization": f"Bearer {token}"}
        async with aiohttp.request(method, url, headers=headers, allow_redirects=False) as response:
            self.cookies |= {name: each.value for name, each in response.cookies.items()}
            return response.status, response.headers.get("location") or await response.text()

    async def callback(self, login):
        _, url = await self.ask("sign-in/start")
        assert {"code_challenge", "nonce", "state"} <= dict(parse_qsl(urlsplit(url).query)).keys()
        # This provider issues a refresh token only on the second visit, which asks for consent.
        _, url = await self.ask(await self._visit(url, login))
        assert "prompt=consent" in url
        return await self._visit(url, login)

    async def _visit(self, url, login):
        return (await self.provider.visit(url, login, stop_at=CALLBACK)).removeprefix("https://dash.org/")

    async def sign_in(self, login):
        _, page = await self.ask(await self.callback(login))
        _, answer = await self.ask("session", "POST", page.removeprefix("https://dash.org/#code="))
        return answer.split('"')[3]


async def test_a_session_follows_the_providers_verdict(master, provider, monkeypatch, tmp_path):
    visitor = Visitor(master, provider)
    assert await visitor.ask("sign-in/options") == (200, "{}")
    await provider.update(redirect_uris=[CALLBACK])
    await master.good(f"sign-in enable {provider.enable_flags}")
    await master.owner.create(dashboard())
    await until(lambda: visitor.ask("sign-in/options"), lambda answer: "dash.org" in answer[1])

    # The provider's redirect works once, and only in the browser that has begun the attempt.
    callback = await visitor.callback("bob")
    status, page = await Visitor(master, provider).ask(callback)
    assert (status, "another browser" in page) == (400, True)
    assert [(await visitor.ask(callback))[0] for _ in range(2)] == [302, 403]
    for target in ("sign-in/callback?state=%ff&code=a", "sign-in/application?authority=other.org&target=Lw"):
        assert (await visitor.ask(target))[0] == 400
    _, page = await visitor.ask(f"{callback}&error=<b>")
    assert ("The provider has refused the request" in page, "b&gt;" in page, "<b>" in page) == (
        True,
        False,
        False,
    )
    audit_log = tmp_path / "m1/audit.log"
    await until(audit_log.read_text, lambda text: "bob@example.com" in text, retry_on=FileNotFoundError)

    cache = master.backend.gate.credential_cache
    now = cache.now_seconds()
    monkeypatch.setattr(cache, "now_seconds", lambda: now)
    renewed, forgotten = await visitor.sign_in("bob"), await visitor.sign_in("ann")
    client = master.client(await master.bearer(renewed))
    assert (await client.whoami()).groups == ["developers", "system:authenticated"]

    # Several tabs renew at once, and the provider accepts each refresh token only once.
    await provider.update(users=USERS | {"bob": USERS["bob"] | {"groups": ["family"]}})
    for _ in range(14):
        now += 3000
        renewals = [visitor.ask("sign-in/renew", "POST", renewed) for _ in range(3)]
        assert [status for status, _ in await asyncio.gather(*renewals)] == [204] * 3
        assert (await client.whoami()).groups == ["family", "system:authenticated"]
    with pytest.raises(Unauthorized, match="sign in again"):
        await master.client(await master.bearer(forgotten)).whoami()
    now += 1200
    with pytest.raises(Unauthorized, match="sign in again"):
        await client.whoami()

    token = await visitor.sign_in("ann")
    await provider.update(state="down")
    status, page = await visitor.ask("sign-in/start")
    assert (status, "Administrators can get in" in page) == (503, True)
    status, answer = await visitor.ask("sign-in/renew", "POST", token)
    assert (status, provider.issuer in answer) == (503, False)
    assert (await master.client(await master.bearer(token)).whoami()).name == "ann@example.com"

    # A browser's callbacks count against the same rate limit as `orchestra login`.
    own = await master.backend.gate.sign_in.default_provider()
    await provider.update(state="up")
    callback = await visitor.callback("bob")
    own.fetcher._sign_ins.limits = CallerLimits(requests_per_second=1 / 3600)
    status, page = await visitor.ask(callback)
    assert (status, "too many sign-in requests" in page) == (429, True)

    now += 60
    await master.owner.delete(SECRET, "kube-system", "orchestra-session-keys")
    await until(
        lambda: visitor.ask("sign-in/renew", "POST", token),
        lambda answer: "settings have changed" in answer[1],
    )


async def test_an_open_cluster_does_not_publish_its_dashboard(tmp_path):
    async with secure_master(tmp_path, "--insecure") as master:
        code, _, err = await master.run("dashboard publish dash.example.com")
        assert (code, "orchestra cluster secure" in err) == (1, True), err
        assert await master.good("get ingress -A -o name") == ""
        assert "is not published" in await master.good("dashboard unpublish")


@pytest.mark.exhaustive
async def test_unpublishing_names_the_routes_that_need_the_dashboard(master, tmp_path):
    await master.owner.create(protected("photos", "photos.org/ web"))
    for name, annotations in {"wiki": {"orchestra.dev/sign-in": "any"}, "public": {}}.items():
        metadata = {"name": name, "annotations": annotations}
        route = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": metadata}
        (tmp_path / "route.json").write_text(json.dumps(route | {"spec": {}}))
        await master.good(f"create -f {tmp_path}/route.json")
    await master.owner.create(dashboard())
    code, _, err = await master.run("dashboard unpublish")
    assert code == 0, err
    assert [line.partition(" is not served")[0] for line in err.splitlines()] == [
        "warning: the ingress default/photos",
        "warning: the httproute default/wiki",
    ]

    await master.owner.create(dashboard())
    token = (await master.user("publisher")).token
    await master.good("create rolebinding publisher -n kube-system --clusterrole edit --user publisher")
    code, out, err = await master.run(f"dashboard unpublish --token={token}")
    assert (code, "is unpublished" in out) == (0, True), err
    assert "you may not list all httproutes" in err
