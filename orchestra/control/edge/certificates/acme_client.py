"""Calls an ACME authority through a process of `acme_process`."""

import asyncio
import contextlib
import json
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, Final, Protocol

_CALL_SECONDS: Final = 150
_LINE_BYTES_MAX: Final = 2 * 1024 * 1024


class AcmeError(Exception):
    """A step has failed.

    status: of the authority's last answer, or 0. retry_after: the seconds that it demands, or 0.
    is_over: the order has ended without a certificate. hosts: why, for each host that is to blame.
    """

    def __init__(
        self,
        message: str,
        status: int = 0,
        retry_after: int = 0,
        is_over: bool = False,
        hosts: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.retry_after = retry_after
        self.is_over = is_over
        self.hosts = hosts or {}


class Call(Protocol):
    """Calls a method of `acme_process.Session`. Raises: AcmeError."""

    async def __call__(self, method: str, /, **arguments: Any) -> Any: ...


Connect = Callable[[], AbstractAsyncContextManager[Call]]


@contextlib.asynccontextmanager
async def connect() -> AsyncIterator[Call]:
    """Runs a process for one session."""
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", f"{__package__}.acme_process"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=_LINE_BYTES_MAX,
        )
    except OSError as error:
        raise AcmeError(f"the leading master cannot start its client: {error.strerror}") from None

    async def call(method: str, /, **arguments: Any) -> Any:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            async with asyncio.timeout(_CALL_SECONDS):
                process.stdin.write(json.dumps([method, arguments]).encode() + b"\n")
                answer = json.loads(await process.stdout.readline())
        except TimeoutError:
            raise AcmeError(f"it has not answered within {_CALL_SECONDS} s") from None
        except (ValueError, OSError, RuntimeError):
            raise AcmeError("its client has ended: see the log of the leading master") from None
        if "result" not in answer:
            raise AcmeError(**answer)
        return answer["result"]

    try:
        yield call
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
