"""Implements `orchestra dashboard`, which opens the cluster's web dashboard in a browser.

The masters serve the dashboard. The command asks a master for a browser session, and prints a link with a
single-use code, which the browser exchanges for the session's bearer token. A browser does not trust the
cluster's certificate authority (CA), so the link leads to a relay on 127.0.0.1, which this command runs and
which connects to a ready master over TLS. With --url, the link leads to the published dashboard or to the
user's own reverse proxy, and no relay is needed.

The parameter `session` is unrelated to the browser session.
"""

import asyncio
import contextlib
import socket
from typing import Final
from urllib.parse import urlsplit

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.errors import ApiError, OrchestraError, UsageError
from orchestra.base.system.portability import IS_LINUX, has_screen, socket_error_message
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.relay import marked_as_relay
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.cli.verbs.master_addresses import reachable_master_addresses
from orchestra.features.dashboard.commands import publishing
from orchestra.features.dashboard.commands.relay import HOST, BrowserRelay, opening_page, sign_in_link
from orchestra.pb.access_v1_pb2 import CreateSessionResponse
from orchestra.security.auth.model import UNSECURED

_SIGN_OUT_TIMEOUT_SECONDS: Final = 3.0
_LINK_NOTICE: Final = "The link signs one browser in as {user}, within 15 minutes."


def _validated_page_url(url: str) -> str:
    """Checks that --url does not expose the browser's token to the network. Returns it with a final slash.

    Raises: UsageError.
    """
    try:
        parts = urlsplit(url)
        is_secure = parts.scheme == "https" or (
            parts.scheme == "http" and is_loopback(host_port(parts.hostname or "", 80))
        )
    except ValueError:
        is_secure = False
    if not is_secure or not parts.hostname or parts.query or parts.fragment:
        raise UsageError(
            "--url takes the dashboard's address with https://, such as https://example.com/dashboard/"
        )
    return url.rstrip("/") + "/"


async def _dashboard(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    client = session.client
    if session.credentials.as_user or session.credentials.as_groups:
        raise UsageError("the dashboard acts with your own credentials: leave out --as")
    if not 0 <= options.port < 65536:
        raise UsageError("--port must be between 0 (any that is free) and 65535")
    if 0 < options.ttl < 60:
        raise UsageError("--ttl must be at least 1m")
    page_url = _validated_page_url(options.url) if options.url else ""
    user = (await client.whoami()).name
    settings = session.settings
    # Without a namespace, the page shows all of them, or the only one in which the user has a role.
    opens_one_namespace = settings.is_namespace_explicit or (
        not await client.can_i("list", "pods") and await client.can_i("list", "pods", settings.namespace)
    )
    namespace = settings.namespace if opens_one_namespace else ""
    if page_url:
        make_private(session.out)
        session.print_line(sign_in_link(page_url, (await _create_session(session)).code, namespace))
        session.warn(_LINK_NOTICE.format(user=user))
        return 0
    masters = await reachable_master_addresses(session)
    # In a cluster without TLS, the master reports every caller as the user UNSECURED. There is no CA then.
    ca_certificates = b"" if user == UNSECURED.name else await client.authorities()
    try:
        listener = socket.create_server((HOST, options.port))
    except OSError as error:
        raise OrchestraError(f"cannot listen on port {options.port}: {socket_error_message(error)}") from None
    task = asyncio.current_task()
    assert task is not None
    with listener:
        browser_session = await _create_session(session)
        origin = f"http://{HOST}:{listener.getsockname()[1]}"
        link = sign_in_link(f"{origin}/dashboard/", browser_session.code, namespace)
        try:
            with marked_as_relay(), on_signals(("SIGTERM", "SIGHUP"), task.cancel):
                relay = BrowserRelay(masters, ca_certificates)
                make_private(session.out)
                session.print_line(link)
                session.warn(f"{_LINK_NOTICE.format(user=user)} Ctrl-C signs it out.")
                await first_of(relay.serve(listener), _open_browser(session, link))
        finally:
            await _sign_out(session, browser_session.id)
    return 0


async def _create_session(session: Session) -> CreateSessionResponse:
    created = await session.client.create_session(int(session.options.ttl))
    # This is no error, because the browser may reach another master.
    if created.dashboard_problem:
        session.warn(f"warning: {created.dashboard_problem}")
    return created


async def _open_browser(session: Session, link: str) -> None:
    """Opens a browser if the machine has a screen, and then waits until it is cancelled."""
    with contextlib.ExitStack() as stack:
        if session.options.browser and has_screen():
            import webbrowser

            address = stack.enter_context(opening_page(link)) if IS_LINUX else link
            if not await in_daemon_thread(lambda: webbrowser.open(address)):
                session.warn("No browser could be started: open the link yourself.")
        await asyncio.Event().wait()


async def _sign_out(session: Session, browser_session_id: str) -> None:
    """Ends the browser's session. Call it before the relay's listening socket is closed.

    Otherwise the browser would send its valid token to the next process that listens on that port.
    """
    try:
        await session.client.end_session(browser_session_id, timeout=_SIGN_OUT_TIMEOUT_SECONDS)
    except ApiError as error:
        session.warn(f"warning: the browser is still signed in, so close its pages: {error}")


COMMANDS = (
    Command(
        "dashboard",
        "Open the cluster's dashboard in a browser, with your own permissions. The command relays the "
        "browser's requests to a working master until you press Ctrl-C, which signs the browser out.",
        "[options]",
        (
            Flag("browser", "Open a browser. With =false, only print the link.", type="bool", default=True),
            Flag(
                "master",
                "The addresses at which this machine reaches the masters (default: the advertised ones).",
                type="list",
            ),
            Flag("port", "The port to listen on at 127.0.0.1 (default: any free port).", type="int"),
            Flag(
                "ttl",
                "The longest time that the browser stays signed in, from 1m to 720h.",
                type="duration",
                default=12 * 3600.0,
            ),
            Flag(
                "url",
                "The URL of the published dashboard. The command then only prints a sign-in link.",
            ),
        ),
        """
        orchestra dashboard
        orchestra dashboard -n shop
        # Serve it permanently under a host name, and print a link for a phone
        orchestra dashboard publish dash.example.com
        orchestra dashboard --url=https://dash.example.com --ttl=168h
        """,
        _dashboard,
        commands=publishing.COMMANDS,
    ),
)
