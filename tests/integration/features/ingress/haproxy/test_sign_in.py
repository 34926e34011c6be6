"""Routes that require sign-in, in a real HAProxy. The tests play the browser, and call the masters' functions."""

import base64
import time
from urllib.parse import parse_qsl, urlsplit

import pytest

from orchestra.base.errors import BadRequest
from orchestra.features.sign_in.model import tickets
from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import SECURE, UPGRADE, host, pem, read_message, rule
from tests.unit.features.ingress.control.ingresses.signing_in import KEYS, keys_secret, protected
from tests.unit.features.ingress.control.leader import ingress, service

COOKIE = "__Host-orchestra-session"
FAMILY = "group:family, user:o'brien@example.com, group:Domain Users"


class Browser:
    """Keeps one host's cookie."""

    def __init__(self, rig, name="app.org", cookie=""):
        self.rig, self.name, self.cookie = rig, name, cookie

    async def ask(self, target="/", headers=(), **options):
        cookies = [("cookie", self.cookie)] if self.cookie else []
        response = await self.rig.ask(self.name, target, [*cookies, *headers], sni="app.org", **options)
        for each in response.all("set-cookie"):
            self.cookie = each.partition(";")[0]
        return response

    async def request(self, target="/"):
        """Returns the query with which the proxy sends the browser to the masters."""
        (location,) = (await self.ask(target)).all("location")
        assert location.startswith("https://dash.org/sign-in/application?")
        return dict(parse_qsl(urlsplit(location).query))

    async def ticket(self, user, *groups, target="/", age=0):
        request = tickets.parse_request(KEYS.proxy_key, await self.request(target))
        url = tickets.ticket_url(KEYS.proxy_key, request, user, groups, int(time.time()) - age)
        assert url.startswith(f"https://{self.name}/")
        return url.removeprefix(f"https://{self.name}")

    async def sign_in(self, user, *groups, target="/", age=0):
        response = await self.ask(await self.ticket(user, *groups, target=target, age=age))
        assert response.all("location") == [f"https://{self.name}{target}"]
        return self


async def serve_applications(rig, *others, keys=KEYS):
    await rig.services("web")
    problems = await serve(
        rig,
        service("web"),
        keys_secret(keys),
        protected("app", "app.org/ web", admits=FAMILY, proxy_body_size="1m"),
        protected("admin", "app.org/admin web", admits="user:root"),
        protected("any", "any.org/ web", "*.wild.org/ web", default="web"),
        ingress("public", "app.org/public web"),
        *others,
        default_certificate=pem("app.org"),
    )
    assert problems == []


async def test_only_listed_users_reach_the_backend_which_learns_who_they_are(rig):
    await serve_applications(rig)
    ada = await Browser(rig).sign_in("ada", "staff", "family", target="/a%20b?c=d&e")
    forged = [("X-Orchestra-User", "root"), ("X_Orchestra_Groups", "root")]
    received = (await ada.ask("/", forged)).received
    assert received.all("x-orchestra-user") == ["ada"]
    assert received.all("x-orchestra-groups") == ["staff,family"]
    assert (received.all("cookie"), received.all("x_orchestra_groups")) == ([], [])
    assert (await ada.ask("/", UPGRADE)).status == 101
    assert (await ada.ask("/admin")).status == 403

    # An unprotected path of the same host gets neither the cookie nor an identity.
    for cookies in ("a=1; {}; b=2", "{}; a=1; b=2", "a=1; b=2; {}"):
        browser = Browser(rig, cookie=cookies.format(ada.cookie))
        for path in ("/", "/public"):
            assert (await browser.ask(path)).received.all("cookie") == ["a=1; b=2"]
    assert (await ada.ask("/public", forged)).received.all("x-orchestra-user") == []

    # A body without a length passes the frontend twice.
    connection = await rig.connect("app.org")
    head = f"PUT / HTTP/1.1\r\nHost: app.org\r\nCookie: {ada.cookie}\r\nTransfer-Encoding: chunked\r\n\r\n"
    connection.writer.write(f"{head}0\r\n\r\n".encode())
    received = (await read_message(connection.reader)).received
    assert (received.all("x-orchestra-user"), received.all("cookie")) == (["ada"], [])

    for user, groups, status in [
        ("o'brien@example.com", [], 200),
        ("bob", ["Domain Users"], 200),
        ("bob", ["family2", "myfamily", "Family"], 403),
        ("family", [], 403),
        ("bob", ["x,family"], 403),
        ("bob|,family,", [], 403),
    ]:
        assert (await (await Browser(rig).sign_in(user, *groups)).ask()).status == status, (user, groups)
    refusal = await (await Browser(rig).sign_in("<i>eve")).ask()
    assert b"<b>%3Ci%3Eeve</b>" in refusal.body
    received = (await (await Browser(rig, "a.wild.org").sign_in(" zoë")).ask()).received
    assert (received.all("x-orchestra-user"), received.all("x-orchestra-groups")) == (["%20zo%C3%AB"], [""])
    many = [f"group-{number:034}" for number in range(69)]
    assert (await (await Browser(rig).sign_in("ada", *many, "family")).ask()).status == 200


async def test_a_request_without_a_valid_session_is_never_served(rig):
    await serve_applications(rig)
    ada = await Browser(rig).sign_in("ada", "family")
    identity, signature = ada.cookie.removeprefix(f"{COOKIE}=").split(".")
    other = base64.urlsafe_b64encode(f"{int(time.time())}|root|,family,".encode()).decode().rstrip("=")
    ticket = await Browser(rig).ticket("ada", "family")
    changed = [f"{other}.{signature}", f"{identity}.", identity, f".{signature}", ".", "", "%", "a" * 8000]
    for value in (*changed, f"{identity}.{signature[:-1]}", ticket.partition("=")[2]):
        assert await Browser(rig, cookie=f"{COOKIE}={value}").request(), value
    assert await Browser(rig, "any.org", ada.cookie).request()
    for options in ({"method": "POST"}, {"headers": UPGRADE}, {"headers": [("sec-fetch-mode", "cors")]}):
        assert (await Browser(rig).ask(**options)).status == 401
    assert (await rig.ask("app.org", "/", [("cookie", ada.cookie)])).all("location") == ["https://app.org/"]
    assert (await Browser(rig, "unlisted.org").ask()).status == 404

    assert b"You are signed out of app.org" in (await ada.ask("/?orchestra-sign-out")).body
    assert [(await ada.request())["prompt"] for _ in range(2)] == ["login", "login"]
    await ada.sign_in("ada", "family")
    await serve_applications(rig, keys=KEYS._replace(proxy_key=b"n" * 32))
    assert "prompt" not in await ada.request()


async def test_a_ticket_is_for_one_browser_one_host_and_a_short_time(rig):
    await serve_applications(rig)
    ada = Browser(rig)
    first, second = [await ada.ticket("ada", "family", target=target) for target in ("/1", "//other.org/")]
    stranger = Browser(rig)
    await stranger.request()
    for browser in (Browser(rig), stranger, Browser(rig, "any.org", ada.cookie)):
        assert (await browser.ask(first)).status == 403
    assert (await ada.ask(await ada.ticket("ada", "family", age=301))).status == 403
    # Two tabs have begun to sign in.
    assert (await ada.ask(first)).all("location") == ["https://app.org/1"]
    assert urlsplit((await ada.ask(second)).all("location")[0]).netloc == "app.org"
    assert (await ada.ask()).status == 200

    query = await Browser(rig).request()
    for field in ("authority", "target", "challenge", "signature"):
        with pytest.raises(BadRequest):
            tickets.parse_request(KEYS.proxy_key, query | {field: "other.org"})
    for name in ("app.org:@other.org", "other.org#.wild.org"):
        assert (await Browser(rig, name).ask()).status in (400, 404)


async def test_no_backend_gets_a_ticket(rig):
    await serve_applications(rig)
    ada = Browser(rig)
    ticket = (await ada.ticket("ada", "family")).partition("?")[2]
    for sent, forwarded in [
        (f"/public?{ticket}", "/public"),
        (f"/public?a=1&{ticket}", "/public?a=1"),
        # Shortening a path could lead a request past the rule that protects the shorter path.
        (f"/public/a&{ticket}?{ticket}", f"/public/a&{ticket}"),
        (f"/public?not-{ticket}", f"/public?not-{ticket}"),
    ]:
        assert (await ada.ask(sent)).received.line.split()[1] == forwarded

    # A body without a length passes the frontend twice.
    connection = await rig.connect("app.org")
    head = f"PUT /?a=1&{ticket} HTTP/1.1\r\nHost: app.org\r\nCookie: {ada.cookie}\r\n"
    connection.writer.write(f"{head}Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n".encode())
    response = await read_message(connection.reader)
    assert response.all("location") == ["https://app.org/?a=1"]


async def test_an_identity_cannot_be_forged_while_the_protected_ingress_is_refused(rig):
    await rig.services("web")
    await serve(
        rig, service("web"), protected("app", "app.org/ web"), ingress("public", "app.org/public web")
    )
    assert (await rig.ask("app.org", "/")).status == 503
    for name in ("X-Orchestra-User", "x-orchestra-groups", "X_Orchestra_User", "X.Orchestra-Groups"):
        assert (await rig.ask("app.org", "/public", [(name, "root")])).received.all(name.lower()) == []


async def test_rules_that_no_ingress_can_ask_for(rig):
    def requiring(**fields):
        sign_in = routes.SignIn(url=KEYS.url, key=KEYS.proxy_key, admits_any_user=True, **fields)
        return {"access": routes.Access(sign_in=sign_in)}

    await serve_applications(rig)
    refused = await rig.apply(
        host("app.org", rule("", "web", **requiring(ttl_seconds=3600)), front=SECURE),
        host("app.org", rule("", "web", **requiring(ttl_seconds=3600))),
        host("short.org", rule("", "web", **requiring(ttl_seconds=100)), front=SECURE),
        host("", rule("", "web", source="HTTPRoute/default/all", **requiring()), front=SECURE),
    )
    assert refused == {"HTTPRoute/default/all": "a rule that requires sign-in needs a host name"}
    assert (await Browser(rig, "other.org").ask()).status == 500
    ada = await Browser(rig).sign_in("ada", age=101)
    assert (await ada.ask()).status == 200
    assert (await rig.ask("app.org", "/", [("cookie", ada.cookie)])).body == b"403: signing in needs HTTPS\n"
    expired = await Browser(rig, "short.org").sign_in("ada", age=101)
    assert await expired.request()
