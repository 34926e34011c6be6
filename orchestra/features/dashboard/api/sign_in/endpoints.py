"""Answers the requests below /dashboard/sign-in/, which a browser sees as https://DASHBOARD-HOST/sign-in/.

    GET  options       tells the dashboard's page where it can sign in
    GET  start         redirects to the provider, to sign in to the dashboard
    GET  application   the same for a protected application, whose proxy has redirected the browser here
    GET  callback      the provider's redirect URI. It redirects to the dashboard's page with a single-use
                       code, or to the application with a ticket.
    POST renew         renews the dashboard session whose token is in the Authorization header

This host has two cookies, and neither is a credential. One ties an attempt to its browser. The other tells
the page which code results from this browser's own sign-in.
"""

import asyncio
import contextlib
import html
import re
import secrets
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

from cryptography.fernet import InvalidToken

from orchestra.aio.rpc.web import HttpRequest, HttpResponse, json_reply
from orchestra.api.rest.status import no_such_path
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest, NotFound, TooManyRequests, Unauthorized, Unavailable
from orchestra.base.log import get_logger
from orchestra.features.dashboard.api.provider_sessions import ProviderSessions
from orchestra.features.dashboard.api.sign_in.state import (
    STATE_SECONDS,
    PendingSignIn,
    cipher_of,
    decrypt_state,
    encrypt_state,
)
from orchestra.features.ingress.model.https import is_covered_by_wildcard
from orchestra.features.sign_in.control import flows, steps
from orchestra.features.sign_in.control.client import GrantRefused
from orchestra.features.sign_in.control.steps import Step, Target
from orchestra.features.sign_in.model import tickets
from orchestra.features.sign_in.model.dashboard import CALLBACK_PATH
from orchestra.features.sign_in.model.pages import PAGE_HEADERS, PAGE_TYPE, page
from orchestra.objects.kinds import INGRESS, SECRET, Kind
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, SessionKeys, read_session_keys
from orchestra.objects.network.sign_in import SIGN_IN, CannotProtect, read_sign_in
from orchestra.security.access.authn.provider_users import ProviderLogin
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.web_context import WebContext
from orchestra.security.access.oidc.fetching import ProviderError
from orchestra.security.access.oidc.provider import Provider
from orchestra.security.auth.model import AUTHENTICATED
from orchestra.security.auth.tokens import token_id
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("access")

_START_PATH: Final = "/sign-in/start"
_COOKIE: Final = "__Host-orchestra-browser"
_COOKIE_VALUE: Final = re.compile(rf"(?:^|; *){_COOKIE}=([-\w]{{43}})(?:;|$)", re.ASCII)
# This cookie has the ID of a new session. The page (`page/lib/links.js`) uses the code with this ID without
# asking for confirmation. A link from somebody else can have a code, but cannot set a cookie.
_NEW_SESSION_COOKIE: Final = "__Host-orchestra-new-session"
# The time limit for a whole request, which may wait both for the store and for the provider.
_TIMEOUT_SECONDS: Final = 25.0
# The pause before each check of whether the provider answers. Anyone can cause a check, and only one runs at
# a time, so this limits their rate.
_PROBE_DELAY_SECONDS: Final = 0.1
_NO_MAJORITY: Final = "no majority of masters answers"
_GATEWAY_GROUP: Final = "gateway.networking.k8s.io"
_PAGE_SIZE: Final = 200


class SignInEndpoints:
    """The HTTP handler. `objects` reads the session keys and the routes."""

    def __init__(self, gate: Gate, objects: ObjectStore) -> None:
        self._gate = gate
        self._objects = objects
        # The running check of whether the provider answers. All visitors share it.
        self._probe: asyncio.Task[str] | None = None
        # The running renewals. They outlast their requests, so that a rotated refresh token is not lost.
        self._renewals: set[asyncio.Task[ApiError | None]] = set()

    async def answer(self, request: HttpRequest, path: str) -> HttpResponse:
        """Answers a request. `path` begins with /sign-in/. Raises: ApiError, for the page's own requests."""
        if (request.method, path) == ("POST", "/sign-in/renew"):
            return await self._renew(request)
        if (request.method, path) == ("GET", "/sign-in/options"):
            return await self._options()
        if request.method != "GET" or path not in (_START_PATH, tickets.APPLICATION_PATH, CALLBACK_PATH):
            raise no_such_path()
        navigation = _Navigation(request)
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                provider, keys = await self._settings()
                if path == CALLBACK_PATH:
                    return await self._finish(navigation, provider, keys)
                if path == tickets.APPLICATION_PATH:
                    navigation.application = tickets.parse_request(keys.proxy_key, navigation.query)
                return await self._start(navigation, provider, keys)
        except (StoreUnavailable, TimeoutError):
            return navigation.error_page(Unavailable("the masters or the provider did not answer in time"))
        except ApiError as error:
            self._gate.log_refusal(f"GET /dashboard{path}", request.peer(), error)
            return navigation.error_page(flows.public_error(error, self._gate.keys.name))

    async def _settings(self) -> tuple[Provider, SessionKeys]:
        """Returns the provider and the keys. Raises: NotFound unless browsers can sign in; Unavailable."""
        provider = await self._gate.sign_in.default_provider()
        try:
            keys = read_session_keys(await self._objects.get(SECRET, *SESSION_KEYS_KEY))
        except NotFound:
            keys = None
        if provider is None or keys is None:
            raise NotFound("signing in needs a provider and a published dashboard")
        return provider, keys

    async def _options(self) -> HttpResponse:
        try:
            provider, keys = await self._settings()
        except NotFound:
            return json_reply({})
        options = {"provider": urlsplit(provider.settings.issuer).hostname, "start": keys.url + _START_PATH}
        return json_reply(options, ("cache-control", "no-store"))

    async def _start(self, navigation: "_Navigation", provider: Provider, keys: SessionKeys) -> HttpResponse:
        """Redirects the browser to the provider."""
        # The provider's endpoints are cached. Without this check, the user would get the browser's own error
        # page, which does not say that there is another way in.
        if self._probe is None or self._probe.done():
            self._probe = asyncio.create_task(_why_unreachable(provider))
        if why := await asyncio.shield(self._probe):
            raise ProviderError(why)
        # The page and the proxies ask for this after a sign-out.
        step = Step.WITH_LOGIN if navigation.query.get("prompt") == "login" else Step.USUAL
        return await self._visit_provider(navigation, provider, keys, step)

    async def _visit_provider(
        self, navigation: "_Navigation", provider: Provider, keys: SessionKeys, step: Step
    ) -> HttpResponse:
        # An existing cookie stays, so that several tabs can sign in at once.
        browser = navigation.browser or secrets.token_urlsafe(32)
        attempt = flows.new_attempt(step)
        pending = PendingSignIn(attempt.nonce, attempt.code_verifier, navigation.application)
        state = encrypt_state(keys, pending, browser, self._gate.credential_cache.now_seconds())
        url = await flows.authorization_url(
            provider, keys.url + CALLBACK_PATH, attempt._replace(state=state), navigation.target
        )
        cookie = f"{_COOKIE}={browser}; Path=/; Max-Age={STATE_SECONDS}; Secure; HttpOnly; SameSite=Lax"
        return _redirect(url, ("set-cookie", cookie))

    async def _finish(self, navigation: "_Navigation", provider: Provider, keys: SessionKeys) -> HttpResponse:
        """Handles the provider's redirect."""
        query = navigation.query
        cache = self._gate.credential_cache
        state = query.get("state", "")
        pending = decrypt_state(keys, state, navigation.browser, cache.now_seconds())
        navigation.application = pending.application
        attempt = flows.Attempt(state, pending.nonce, pending.code_verifier)
        discovery = await provider.discovery()
        if query.get("error") == "invalid_scope":
            step = steps.step_after_invalid_scope(
                provider.settings, discovery, navigation.target, attempt.step
            )
            if step is not None:
                return await self._visit_provider(navigation, provider, keys, step)
        if "error" in query or "code" not in query:
            raise GrantRefused(query.get("error", "no code"), query.get("error_description", ""))
        tokens = await flows.exchange_code(provider, keys.url + CALLBACK_PATH, query["code"], attempt)
        step = steps.step_without_refresh_token(provider.settings, discovery, navigation.target, attempt.step)
        if step is not None and not tokens.refresh_token:
            return await self._visit_provider(navigation, provider, keys, step)
        user = tokens.verified.user
        if AUTHENTICATED not in user.groups:
            raise Unauthorized("the cluster treats this account as anonymous")
        # A revocation is stored before `keys` are replaced. So it is seen here, or it ends the ticket.
        await self._gate.catch_up()
        self._gate.provider_users.accept(ProviderLogin.from_claims(user.name, tokens.verified.claims))
        self._gate.audit.record_sign_in(f"GET /dashboard{CALLBACK_PATH}", navigation.source, user)
        if pending.application is None:
            code = await ProviderSessions(cache).create(user, _encrypt_refresh_token(keys, tokens))
            log.info("signed in to the dashboard", user=user.name)
            cookie = f"{_NEW_SESSION_COOKIE}={token_id(code)}; Path=/; Max-Age=60; Secure; SameSite=Lax"
            return _redirect(f"{keys.url}/#code={code}", ("set-cookie", cookie))
        groups = [group for group in user.groups if group != AUTHENTICATED]
        if tickets.fitting_groups(user.name, groups) != groups:
            host = pending.application.authority.partition(":")[0].rstrip(".").lower()
            groups = tickets.fitting_groups(user.name, await named_groups(self._objects, host, groups))
        url = tickets.ticket_url(keys.proxy_key, pending.application, user.name, groups, cache.now_seconds())
        log.info("signed in for an application", user=user.name, host=pending.application.authority)
        return _redirect(url)

    async def _renew(self, request: HttpRequest) -> HttpResponse:
        task = asyncio.create_task(self._renewal_error(WebContext(request).token))
        self._renewals.add(task)
        task.add_done_callback(self._renewals.discard)
        if error := await asyncio.shield(task):
            public = flows.public_error(error, self._gate.keys.name)
            if public is not error:
                self._gate.log_refusal("POST /dashboard/sign-in/renew", request.peer(), error)
            if isinstance(public, Unauthorized):
                raise Unauthorized(f"your session has ended, because {public.message}")
            raise public
        return HttpResponse(204)

    async def _renewal_error(self, token: str) -> ApiError | None:
        """Renews a session. The error is returned, because the request may no longer wait for it."""
        sessions = ProviderSessions(self._gate.credential_cache)
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                if await sessions.is_open(token):
                    await renew(sessions, token, *await self._settings())
                elif token_id(token) and token_id(token) not in self._gate.credential_cache.by_id:
                    raise Unauthorized("it has expired or was revoked")
        except (StoreUnavailable, TimeoutError):
            return Unavailable(_NO_MAJORITY)
        except ApiError as error:
            return error
        return None


class _Navigation:
    """A request with which a browser loads a page during a sign-in."""

    def __init__(self, request: HttpRequest) -> None:
        # The HOST:PORT from which the request has come, which is usually a proxy's.
        self.source = request.peer()
        self.query = dict(parse_qsl(request.target.partition("?")[2]))
        # HTTP/2 may send each cookie in a header of its own.
        found = _COOKIE_VALUE.search("; ".join(value for name, value in request.headers if name == "cookie"))
        # The value of the browser's random cookie, or "".
        self.browser = found[1] if found else ""
        # The application to which the user signs in, once that has been verified.
        self.application: tickets.SignInRequest | None = None

    @property
    def target(self) -> Target:
        return "dashboard" if self.application is None else "application"

    def error_page(self, error: ApiError) -> HttpResponse:
        """Returns a page that explains why the sign-in has failed, and what the user can do."""
        reason = error.message
        status = 400 if isinstance(error, BadRequest) else 403
        if isinstance(error, Unavailable):
            status = 503
        if isinstance(error, TooManyRequests):
            status = 429
        paragraphs = [html.escape(f"{reason[:1].upper()}{reason[1:]}.")]
        if self.application is None:
            paragraphs += [
                "Administrators can get in without the provider, with a link from the command line.",
                '<a href="../">Back to the dashboard\'s sign-in page</a>',
            ]
        else:
            url = html.escape(f"https://{self.application.authority}{self.application.target}")
            paragraphs.append(f'<a href="{url}">Try {html.escape(self.application.authority)} again</a>')
        body = page("Signing in has failed", *paragraphs).encode(errors="replace")
        return HttpResponse(status, (("content-type", PAGE_TYPE), *PAGE_HEADERS), body)


async def _why_unreachable(provider: Provider) -> str:
    """Returns why the provider does not serve its public keys, or "" if it does."""
    await asyncio.sleep(_PROBE_DELAY_SECONDS)
    try:
        await provider.fetcher.get((await provider.discovery()).jwks_uri)
    except ProviderError as error:
        return error.message
    return ""


def _redirect(url: str, *headers: tuple[str, str]) -> HttpResponse:
    return HttpResponse(302, (("location", url), *PAGE_HEADERS, *headers))


async def named_groups(objects: ObjectStore, host: str, groups: Sequence[str]) -> list[str]:
    """Returns those of `groups` that a route names, the most relevant first. Raises: ApiError.

    A proxy needs only the groups that the annotation `orchestra.dev/sign-in` names. One cookie serves all
    rules of a host, and aliases and Gateways add host names to a route. So the groups of every route count,
    and those of the host's own Ingresses come first.
    """
    kinds: list[Kind[Any] | None] = [INGRESS]
    kinds += [objects.kinds.in_group(_GATEWAY_GROUP, name) for name in ("HTTPRoute", "GRPCRoute")]
    wanted = set(groups)
    at_host: set[str] = set()
    elsewhere: set[str] = set()
    for kind in filter(None, kinds):
        continue_ = ""
        while True:
            page = await objects.list(kind, limit=_PAGE_SIZE, continue_=continue_)
            for route in page.items:
                if SIGN_IN not in route.metadata.annotations:
                    continue
                hosts = [rule.host for rule in route.spec.rules] if kind is INGRESS else []
                found = at_host if host in hosts or is_covered_by_wildcard(host, hosts) else elsewhere
                # A route with an invalid annotation is not served, and its status says so.
                with contextlib.suppress(CannotProtect):
                    found.update(wanted.intersection(read_sign_in(route.metadata.annotations).groups))
            continue_ = page.continue_
            if not continue_:
                break
    return [*sorted(at_host), *sorted(elsewhere - at_host)]


def _encrypt_refresh_token(keys: SessionKeys, tokens: flows.Tokens) -> bytes:
    """Returns the refresh token in the form in which a session stores it, or b"" if there is none."""
    return cipher_of(keys).encrypt(tokens.refresh_token.encode()) if tokens.refresh_token else b""


async def renew(sessions: ProviderSessions, token: str, provider: Provider, keys: SessionKeys) -> None:
    """Renews the session with this bearer token, unless it cannot be renewed or is not due.

    An open page asks for this every few minutes. The master presents the session's refresh token to the
    provider. If the provider confirms the user, the session is extended and gets the user's current groups.
    If it refuses, the session ends. If it cannot be reached, the session lasts until it expires.

    Raises: Unauthorized after ending the session; Unavailable.
    """
    credential = await sessions.reserve_renewal(token)
    if credential is None:
        return
    try:
        try:
            refresh_token = cipher_of(keys).decrypt(credential.session.provider.refresh_token).decode()
        except InvalidToken:
            raise Unauthorized("the cluster's sign-in settings have changed") from None
        tokens = await flows.refresh(provider, refresh_token)
        await sessions.extend(credential.id, tokens.verified.user, _encrypt_refresh_token(keys, tokens))
    except Unauthorized:
        await sessions.end(credential.id, credential.name)
        raise
