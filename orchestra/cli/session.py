"""Session: the options, the client and the output of one run of a verb."""

import sys
import time
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any, TextIO, TypeVar, cast

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_LINUX
from orchestra.cli.config import Settings, credentials_of
from orchestra.cli.errors import is_unreached, sentences
from orchestra.cli.flags import Parsed
from orchestra.cli.sink import put
from orchestra.client.credentials import Credentials

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.client.blocking import BlockingReader
    from orchestra.objects.kinds.served import CustomKind

T = TypeVar("T")

# Requests that `gather` has open at once.
_CONCURRENT_REQUESTS_MAX = 16

_NO_SERVER = (
    "No server was named, so this machine was asked. To name a cluster's masters, use one of:",
    "  --server=HOST:PORT",
    "  export ORCHESTRA_SERVER=HOST:PORT",
    "  orchestra config set-context home --server=HOST:PORT && orchestra config use-context home",
    "To start a new cluster on this machine: orchestra up"
    if IS_LINUX
    else "To launch a new cluster on Linux machines: orchestra fleet up USER@HOST...",
)


class Session:
    """The options, the client and the output of one run of a verb.

    The client is created on first use: `explain` and `--dry-run=client` need no master.
    """

    def __init__(
        self,
        parsed: Parsed,
        settings: Settings,
        *,
        verb: str = "",
        out: TextIO | None = None,
        err: TextIO | None = None,
    ) -> None:
        self._verb = verb
        self.options: Any = parsed.options
        self.words = parsed.words
        self.trailing = parsed.trailing
        self.given = parsed.given
        self.settings = settings
        self.out = out or sys.stdout
        self.err = err or sys.stderr
        self._client: Client | None = None
        # What calls the master while the line runs without an event loop.
        self.reader: BlockingReader | None = None
        self._warned: set[str] = set()
        # The hints that were printed without an event loop. A line that is run again does not repeat them.
        self._hinted: set[str] = set()
        self._custom_kinds: list[CustomKind] | None = None

    @property
    def client(self) -> "Client":
        """The connection to the master; closed with the session. Within `blocking` it has only reads."""
        if self.reader is not None:
            return cast("Client", self.reader)
        if self._client is None:
            from orchestra.client import Client

            seconds = self.options.request_timeout
            self._client = Client(
                self.settings.server,
                credentials=self.credentials,
                field_manager=self._field_manager,
                on_warning=self._pass_on,
                **({"deadline_seconds": seconds} if seconds else {}),
            )
        return self._client

    def _pass_on(self, warning: str) -> None:
        """Prints a master's warning. As with kubectl, one that many calls get is printed once."""
        if warning not in self._warned:
            self._warned.add(warning)
            self.warn(f"Warning: {warning}")

    async def custom_kinds(self) -> "list[CustomKind]":
        """The served versions of the cluster's custom kinds, which it asks for once. Raises: ApiError."""
        if self._custom_kinds is None:
            from orchestra.objects.kinds.served import CustomKind

            self._custom_kinds = [*map(CustomKind, await self.client.kinds(only_custom=True))]
        return self._custom_kinds

    @property
    def _field_manager(self) -> str:
        """The name under which writes are recorded. Each verb has its own, as with kubectl."""
        name = "client-side-apply" if self._verb in ("apply", "diff") else self._verb
        return getattr(self.options, "field_manager", "") or f"orchestra-{name}".removesuffix("-")

    @cached_property
    def credentials(self) -> Credentials:
        """Of this command. Raises: OrchestraError."""
        return credentials_of(self.options, self.settings.server)

    @contextmanager
    def blocking(self, reader: "BlockingReader") -> Iterator[None]:
        """Reads with `reader`, which needs no event loop, until the end of the block."""
        self.reader = reader
        try:
            yield
        finally:
            self.reader = None
            reader.close()

    def need_event_loop(self) -> None:
        """Ends a short read that has printed nothing yet, so that the line is run again on asyncio."""
        if self.reader is not None:
            from orchestra.aio.rpc.blocking import BlockingCallError

            raise BlockingCallError("the answer takes more than short reads")

    async def gather(self, requests: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
        """The results of concurrent requests; without an event loop they are made one after another."""
        if self.reader is not None:
            return [await request for request in requests]
        import asyncio

        limit = asyncio.Semaphore(_CONCURRENT_REQUESTS_MAX)

        async def one(request: Coroutine[Any, Any, T]) -> T:
            async with limit:
                return await request

        return await asyncio.gather(*map(one, requests))

    async def close(self) -> None:
        """Closes the connection, if there is one."""
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    def sentences(self, error: Exception) -> list[str]:
        """The lines for standard error.

        Explains --server if none was given and no master runs on this machine.
        """
        lines = sentences(error)
        if not self.settings.server_named and is_unreached(error):
            lines += _NO_SERVER
        return lines

    @property
    def namespace(self) -> str:
        """The namespace of the request; "" when -A asks for all."""
        return "" if getattr(self.options, "all_namespaces", False) else self.settings.namespace

    @property
    def cluster_flags(self) -> list[str]:
        """The flags of this command that have chosen its cluster."""
        given = ((name, getattr(self.options, name)) for name in ("context", "server"))
        return [f"--{name}={value}" for name, value in given if value]

    def take_no_words(self) -> None:
        """Checks that there are no arguments. Raises: UsageError."""
        if self.words:
            raise UsageError(f"unexpected args: {' '.join(self.words)}")

    def one_word(self, what: str) -> str:
        """The only argument. Raises: UsageError."""
        if len(self.words) != 1:
            raise UsageError(f"exactly one {what} is required, got {len(self.words)}")
        return self.words[0]

    def say(self, text: str) -> None:
        """Prints a line on standard output and flushes."""
        self.write(text + "\n")

    def write(self, text: str) -> None:
        """Prints text on standard output and flushes."""
        put(self.out, text)

    def warn(self, text: str) -> None:
        """Prints a line on standard error."""
        self.out.flush()
        self.err.write(text + "\n")
        self.err.flush()

    def hint(self, text: str) -> None:
        """Prints a hint on standard error, unless --quiet is given."""
        if not getattr(self.options, "quiet", False) and text not in self._hinted:
            self.warn(text)
            if self.reader is not None:
                self._hinted.add(text)

    def warn_all(self, lines: Iterable[str]) -> None:
        """Prints lines on standard error."""
        for line in lines:
            self.warn(line)

    def now_ns(self) -> int:
        """The wall time to compute ages with: the master's, once it has answered.

        Units: ns since the epoch.
        """
        connection = self.reader or self._client
        return time.time_ns() if connection is None else connection.now_ns()
