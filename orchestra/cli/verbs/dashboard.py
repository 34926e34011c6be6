"""`orchestra dashboard` signs a browser in to the masters' dashboard, and leads it there."""

import asyncio
import os
import socket
from typing import Final
from urllib.parse import urlsplit

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.errors import ApiError, OrchestraError, UsageError
from orchestra.base.system.portability import IS_LINUX, socket_failure
from orchestra.cli.command import Command
from orchestra.cli.dashboard import HOST, OPEN_PATH, BrowserRelay, sign_in_link
from orchestra.cli.flags import Flag
from orchestra.cli.relay import untrusted
from orchestra.cli.session import Session
from orchestra.cli.verbs.master_addresses import masters_of
from orchestra.security.auth.model import UNSECURED

_SIGN_OUT_SECONDS: Final = 3.0
_ONCE: Final = "The link signs one browser in as {user}, within 15 minutes."


def _page_at(url: str) -> str:
    """Returns the page's address behind a proxy. Raises: UsageError."""
    try:
        parts = urlsplit(url)
        is_private = parts.scheme == "https" or (
            parts.scheme == "http" and is_loopback(host_port(parts.hostname or "", 80))
        )
    except ValueError:
        is_private = False
    if not is_private or not parts.hostname or parts.query or parts.fragment:
        raise UsageError(
            "--url takes the dashboard's address with https://, such as https://example.com/dashboard/"
        )
    return url.rstrip("/") + "/"


async def _dashboard(session: Session) -> int:
    session.take_no_words()
    options = session.options
    client = session.client
    if session.credentials.as_user or session.credentials.as_groups:
        raise UsageError("the dashboard acts with your own credentials: leave out --as")
    if not 0 <= options.port < 65536:
        raise UsageError("--port must be between 0 (any that is free) and 65535")
    if 0 < options.ttl < 60:
        raise UsageError("--ttl must be at least 1m")
    page = options.url and _page_at(options.url)
    user = (await client.whoami()).name
    settings = session.settings
    namespace = settings.namespace * (settings.namespace_given or not await client.can_i("list", "pods"))
    if page:
        session.say(sign_in_link(page, (await client.create_session(int(options.ttl))).code, namespace))
        session.warn(_ONCE.format(user=user))
        return 0
    masters = await masters_of(session)
    authorities = b"" if user == UNSECURED.name else await client.authorities()
    try:
        listener = socket.create_server((HOST, options.port))
    except OSError as error:
        raise OrchestraError(f"cannot listen on port {options.port}: {socket_failure(error)}") from None
    task = asyncio.current_task()
    assert task is not None
    with listener:
        offer = await client.create_session(int(options.ttl))
        origin = f"http://{HOST}:{listener.getsockname()[1]}"
        link = sign_in_link(f"{origin}/dashboard/", offer.code, namespace)
        try:
            with untrusted(), on_signals(("SIGTERM", "SIGHUP"), task.cancel):
                relay = BrowserRelay(masters, authorities, link * IS_LINUX)
                session.say(link)
                session.warn(f"{_ONCE.format(user=user)} Ctrl-C signs it out.")
                await first_of(
                    relay.serve(listener), _open(session, origin + OPEN_PATH if IS_LINUX else link)
                )
        finally:
            await _sign_out(session, offer.id)
    return 0


async def _open(session: Session, address: str) -> None:
    """Opens a browser if the machine has a screen, and then waits until it is cancelled."""
    has_screen = not IS_LINUX or any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))
    if session.options.browser and has_screen:
        import webbrowser

        if not await in_daemon_thread(lambda: webbrowser.open(address)):
            session.warn("No browser could be started: open the link yourself.")
    await asyncio.Event().wait()


async def _sign_out(session: Session, id_: str) -> None:
    """Ends the session before the port is free, because whoever takes it next would be sent the token."""
    try:
        await session.client.end_session(id_, timeout=_SIGN_OUT_SECONDS)
    except ApiError as error:
        session.warn(f"warning: the browser is still signed in, so close its pages: {error}")


COMMANDS = (
    Command(
        "dashboard",
        "Open the cluster's dashboard in a browser, with your own rights. The command leads the browser to a "
        "master that works, and runs until Ctrl-C, which signs the browser out.",
        "[options]",
        (
            Flag(
                "browser", "Open a browser. Otherwise the link is only printed.", shape="bool", default=True
            ),
            Flag("master", "The masters' addresses, if this machine reaches them by others.", shape="list"),
            Flag("port", "The port on 127.0.0.1 (default: any that is free).", shape="int"),
            Flag("ttl", "How long the session lasts, up to 720h.", shape="duration", default=12 * 3600.0),
            Flag("url", "Only print a link for the dashboard at this address of a reverse proxy."),
        ),
        """
        orchestra dashboard
        orchestra dashboard -n shop
        # A link for a phone, which reaches the masters through a proxy
        orchestra dashboard --url=https://cluster.example.com/dashboard/ --ttl=168h
        """,
        _dashboard,
    ),
)
