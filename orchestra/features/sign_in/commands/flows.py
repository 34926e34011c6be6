"""The user's side of signing in: the authorization code flow with a browser, and the device flow.

A master talks to the OpenID Connect provider. This module only shows the provider's page to the user, and
waits for the result.

Source: RFC 8252 §7.3 (loopback redirects), RFC 8628 (device flow).
"""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Iterator, Sequence
from typing import Final
from urllib.parse import parse_qsl

from orchestra.aio.http1 import PLAIN_TEXT, RequestHead, ServerConnection
from orchestra.aio.waiting import in_daemon_thread, spawn
from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import socket_error_message
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.pb.access_v1_pb2 import LoginAttempt, LoginTokens

# These are kubelogin's ports, so that the same redirect URIs serve both programs.
DEFAULT_PORTS: Final = (8000, 18000)
# How long a connection to the loopback port may take to send its request.
_REQUEST_SECONDS: Final = 10
_REQUEST_BYTES_MAX: Final = 64 << 10
# How much longer to wait between polls after the provider has asked to slow down.
_SLOW_DOWN_SECONDS: Final = 5


def redirect_uri(port: int) -> str:
    """Returns the URI to which the provider sends the browser back."""
    return f"http://localhost:{port}"


async def sign_in_with_device(session: Session, client: Client, attempt: LoginAttempt) -> LoginTokens:
    """Waits until the user has confirmed a device flow. Raises: OrchestraError."""
    session.warn(f"To sign in, open this page on any device, and confirm the code {attempt.user_code}:")
    session.warn(f"  {attempt.url}")
    interval = attempt.interval_seconds
    while True:
        await asyncio.sleep(interval)
        # Once the codes have expired, the provider refuses this call.
        tokens = await client.finish_login(attempt)
        if tokens.id_token:
            return tokens
        if tokens.slow_down:
            interval += _SLOW_DOWN_SECONDS


async def sign_in_with_browser(
    session: Session, client: Client, ports: Sequence[int], *, opens_browser: bool
) -> LoginTokens:
    """Runs the code flow, with the first of the ports that is free. Raises: OrchestraError."""
    async with contextlib.AsyncExitStack() as stack:
        listeners = stack.enter_context(_loopback_listeners(ports))
        port = listeners[0].getsockname()[1]
        attempt = await client.begin_login(redirect_uri(port), follows_attempts=True)
        receiver = _RedirectReceiver(client, attempt)
        stack.push_async_callback(receiver.close)
        for listener in listeners:
            stack.callback((await asyncio.start_server(receiver.accept, sock=listener)).close)
        session.warn(f"To sign in, open this page:\n  {attempt.url}")
        if opens_browser:
            stack.callback(spawn(_open_browser(session, attempt.url), "browser").cancel)
        else:
            session.warn(f"A browser on another machine needs a tunnel: ssh -L {port}:localhost:{port} HOST")
        return await receiver.tokens


async def _open_browser(session: Session, url: str) -> None:
    import webbrowser

    if not await in_daemon_thread(lambda: webbrowser.open(url)):
        session.warn("No browser could be started: open the page yourself.")


@contextlib.contextmanager
def _loopback_listeners(ports: Sequence[int]) -> Iterator[list[socket.socket]]:
    """Listens on one port at both addresses of localhost, so that no other program can get the redirect."""
    problem = ""
    for port in ports:
        with contextlib.ExitStack() as stack:
            try:
                listeners = [stack.enter_context(socket.create_server(("127.0.0.1", port)))]
                address = ("::1", listeners[0].getsockname()[1])
                try:
                    listeners.append(
                        stack.enter_context(socket.create_server(address, family=socket.AF_INET6))
                    )
                except OSError as error:
                    # Any other error means that the machine has no IPv6.
                    if error.errno == errno.EADDRINUSE:
                        raise
            except OSError as error:
                problem = socket_error_message(error)
                continue
            yield listeners
            return
    raise OrchestraError(
        f"cannot listen on port {' or '.join(map(str, ports))}: {problem}. Add --device, or --port with a "
        "port whose redirect URI the provider knows"
    )


def redirect_query(request: RequestHead, state: str) -> dict[str, str] | None:
    """Returns a request's query, or None unless the request is the provider's redirect for this state."""
    query = dict(parse_qsl(request.target.partition("?")[2]))
    return query if request.method == "GET" and state and query.get("state") == state else None


class _RedirectReceiver:
    """Serves the loopback port. `tokens` gets the outcome of the last attempt's first redirect."""

    def __init__(self, client: Client, attempt: LoginAttempt) -> None:
        self._client = client
        self._attempt = attempt
        self.tokens: asyncio.Future[LoginTokens] = asyncio.get_running_loop().create_future()
        self._has_redirect = False
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serves a new connection in a task."""
        task = spawn(self._serve(reader, writer), "redirect")
        self._connections[task] = writer
        task.add_done_callback(lambda _: self._connections.pop(task).close())

    async def close(self) -> None:
        """Ends the connections that are still open. A browser opens some that it never uses."""
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        http = ServerConnection(reader.read, _REQUEST_BYTES_MAX)

        def show(status: int, text: str, **further_headers: str) -> None:
            headers = {**PLAIN_TEXT, "Cache-Control": "no-store", **further_headers}
            writer.write(http.response(status, headers, f"{text}\n".encode(errors="replace")))

        try:
            async with asyncio.timeout(_REQUEST_SECONDS):
                request = await http.read_request()
        except OSError:
            return
        query = redirect_query(request, self._attempt.state)
        if query is None or self._has_redirect:
            show(404, "This is not the page that `orchestra login` waits for.")
            return
        self._has_redirect = True
        has_invalid_scope = query.get("error") == "invalid_scope"
        try:
            if "code" not in query and not has_invalid_scope:
                why = query.get("error_description") or query.get("error") or "it has sent no code"
                raise OrchestraError(f"the provider has not signed you in: {why:.500}")
            tokens = await self._client.finish_login(
                self._attempt, query.get("code", ""), has_invalid_scope=has_invalid_scope
            )
        except OrchestraError as error:
            show(403, f"Signing in has failed: {error}")
            self.tokens.set_exception(error)
            return
        if tokens.HasField("next_attempt"):
            self._attempt = tokens.next_attempt
            self._has_redirect = False
            show(302, "Signing in continues.", Location=self._attempt.url)
        else:
            show(200, f"You are signed in as {tokens.user.name}. You can close this tab.")
            self.tokens.set_result(tokens)
