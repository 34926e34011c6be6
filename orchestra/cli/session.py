"""The Session that every command of the command line receives: flags, arguments, API client and output.

Importing asyncio takes longer than a few API requests. So a quick command such as `get` is first tried on a
blocking socket, without an event loop. That attempt is called a "short read". If a request fails, needs a
second page or returns a warning, or the command calls `require_event_loop`, the attempt is abandoned, and the
command runs again from the start, on asyncio and with the same Session.
"""

import sys
import time
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any, TextIO, TypeVar, cast

from orchestra.base.errors import UsageError
from orchestra.cli.config import ConnectionSettings, credentials_of
from orchestra.cli.errors import format_error, is_connection_failure
from orchestra.cli.flags import ParsedArguments
from orchestra.cli.standard_output import write_text
from orchestra.client.credentials import Credentials

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.client.blocking import BlockingReader
    from orchestra.objects.kinds.served import CustomKind

T = TypeVar("T")

# How many requests `gather` has in flight at once.
_CONCURRENT_REQUESTS_MAX = 16


class Session:
    """The options, the client and the output of one run of a command. `verb` is its name, such as "apply".

    The client is created on first use: `explain` and `--dry-run=client` need no master.
    """

    def __init__(
        self,
        parsed: ParsedArguments,
        settings: ConnectionSettings,
        *,
        verb: str = "",
        out: TextIO | None = None,
        err: TextIO | None = None,
    ) -> None:
        self._verb = verb
        # Has an attribute with the value of each of the command's flags and of the global flags.
        self.options: Any = parsed.options
        self.arguments = parsed.arguments
        # The arguments after `--`, as in `exec POD -- ls -l`. None if there is no `--`, or if the command
        # treats them as positional arguments.
        self.trailing_arguments = parsed.trailing_arguments
        self.given_flags = parsed.given_flags
        self.settings = settings
        self.out = out or sys.stdout
        self.err = err or sys.stderr
        self._client: Client | None = None
        # During a short read, the blocking API client that `client` returns. None otherwise.
        self.blocking_reader: BlockingReader | None = None
        # The server's warnings that have been printed.
        self._warned: set[str] = set()
        # What `hint` has printed during a short read. The second run, on asyncio, does not repeat it.
        self._hinted: set[str] = set()
        self._custom_kinds: list[CustomKind] | None = None

    @property
    def client(self) -> "Client":
        """The API client, which is closed with the session. During a short read it has only read methods."""
        if self.blocking_reader is not None:
            return cast("Client", self.blocking_reader)
        if self._client is None:
            from orchestra.client import Client

            seconds = self.options.request_timeout
            self._client = Client(
                self.settings.server,
                credentials=self.credentials,
                field_manager=self._field_manager,
                on_warning=self._print_server_warning,
                **({"deadline_seconds": seconds} if seconds else {}),
            )
        return self._client

    def owns_client(self, client: "Client") -> bool:
        """Whether a client is this session's, and not one for the cluster that `orchestra up` has started."""
        return client is self._client

    def _print_server_warning(self, warning: str) -> None:
        """Prints a warning from the server. As with kubectl, a repeated warning is printed only once."""
        if warning not in self._warned:
            self._warned.add(warning)
            self.warn(f"Warning: {warning}")

    async def custom_kinds(self) -> "list[CustomKind]":
        """Returns a description of each served version of each CRD. It caches them. Raises: ApiError."""
        if self._custom_kinds is None:
            from orchestra.objects.kinds.served import CustomKind

            self._custom_kinds = [*map(CustomKind, await self.client.kinds(only_custom=True))]
        return self._custom_kinds

    @property
    def _field_manager(self) -> str:
        """The field manager for managedFields. It is named after the command, as with kubectl."""
        name = "client-side-apply" if self._verb in ("apply", "diff") else self._verb
        return getattr(self.options, "field_manager", "") or f"orchestra-{name}".removesuffix("-")

    @cached_property
    def credentials(self) -> Credentials:
        """The credentials with which this command authenticates. Raises: OrchestraError."""
        return credentials_of(self.options, self.settings.server)

    @contextmanager
    def blocking(self, reader: "BlockingReader") -> Iterator[None]:
        """Makes `reader`, which needs no event loop, the session's client until the end of the block."""
        self.blocking_reader = reader
        try:
            yield
        finally:
            self.blocking_reader = None
            reader.close()

    def require_event_loop(self) -> None:
        """Aborts a short read, so that the command is run again on asyncio.

        Call it before printing anything, or the second run would repeat the output.
        """
        if self.blocking_reader is not None:
            from orchestra.aio.rpc.blocking import BlockingCallError

            raise BlockingCallError("the answer takes more than short reads")

    async def gather(self, requests: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
        """Runs requests concurrently, or during a short read one after another. Returns their results."""
        if self.blocking_reader is not None:
            return [await request for request in requests]
        import asyncio

        limit = asyncio.Semaphore(_CONCURRENT_REQUESTS_MAX)

        async def limited(request: Coroutine[Any, Any, T]) -> T:
            async with limit:
                return await request

        return await asyncio.gather(*map(limited, requests))

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    def error_lines(self, error: Exception) -> list[str]:
        """Returns the lines to print on standard error for an error.

        After a failed connection with no server configured, they also explain how to get a cluster.
        """
        lines = format_error(error)
        if not self.settings.is_server_configured and is_connection_failure(error):
            from orchestra.cli.no_cluster import advice_lines, find_local_clusters

            lines += advice_lines(find_local_clusters(), self.settings.server)
        return lines

    @property
    def namespace(self) -> str:
        """The namespace of the request; "" when -A asks for all."""
        return "" if getattr(self.options, "all_namespaces", False) else self.settings.namespace

    @property
    def cluster_flags(self) -> list[str]:
        """The --context and --server flags of this command line, to repeat in commands that are suggested."""
        given = ((name, getattr(self.options, name)) for name in ("context", "server"))
        return [f"--{name}={value}" for name, value in given if value]

    def reject_arguments(self) -> None:
        """Checks that there are no positional arguments. Raises: UsageError."""
        if self.arguments:
            raise UsageError(f"unexpected args: {' '.join(self.arguments)}")

    def single_argument(self, what: str) -> str:
        """Returns the only positional argument. `what` names it in the error. Raises: UsageError."""
        if len(self.arguments) != 1:
            raise UsageError(f"exactly one {what} is required, got {len(self.arguments)}")
        return self.arguments[0]

    def print_line(self, text: str) -> None:
        """Prints a line on standard output and flushes."""
        self.write(text + "\n")

    def write(self, text: str) -> None:
        """Prints text on standard output and flushes."""
        write_text(self.out, text)

    def warn(self, text: str) -> None:
        """Prints a line on standard error."""
        self.out.flush()
        self.err.write(text + "\n")
        self.err.flush()

    def hint(self, text: str) -> None:
        """Prints advice for the user on standard error, unless --quiet is given."""
        if not getattr(self.options, "quiet", False) and text not in self._hinted:
            self.warn(text)
            if self.blocking_reader is not None:
                self._hinted.add(text)

    def warn_all(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.warn(line)

    def now_ns(self) -> int:
        """Returns the current time in nanoseconds since the epoch, for computing the ages of objects.

        Once a master has responded, this is the time by the master's clock, which may differ from ours.
        """
        connection = self.blocking_reader or self._client
        return time.time_ns() if connection is None else connection.now_ns()
