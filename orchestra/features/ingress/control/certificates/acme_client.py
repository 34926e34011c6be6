"""Starts the ACME client (`acme_process`) as a child process, and calls its methods.

The client is a separate process because the ACME library makes blocking calls, and because the library's
memory is freed when that process exits.

Each call is one line of JSON on the child's standard input, and its answer is one line on the child's
standard output.

The caller prefixes the error messages with "cannot use the authority NAME: ", where NAME is the certificate
authority's ACME server. So "it" in a message is that server, and "its client" is the child process.
"""

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, Final, Protocol

from orchestra.base.system.trusted_authorities import requests_variables

_CALL_SECONDS: Final = 150
_LINE_BYTES_MAX: Final = 2 * 1024 * 1024
# The DNS providers GoDaddy and Namecheap use tldextract. With these values it reads its own copy of the
# Public Suffix List, instead of downloading the list and caching it in the home directory.
_CHILD_VARIABLES: Final = {"TLDEXTRACT_PUBLIC_SUFFIX_LIST_URLS": "", "TLDEXTRACT_CACHE": ""}


class AcmeError(Exception):
    """A call has failed.

    status: the HTTP status of the server's last response, or 0.
    retry_after: the seconds from that response's Retry-After, or 0.
    is_over: the ACME order has ended without a certificate, and cannot be resumed.
    hosts: maps each host name that has caused the order to fail to its error message.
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


class AcmeCall(Protocol):
    """Calls a method of `acme_process.AcmeSession` with arguments and a result in JSON. Raises: AcmeError.

    The name "dns.METHOD" calls a method of `dns01.calls.ZoneCalls` instead.
    """

    async def __call__(self, method: str, /, **arguments: Any) -> Any: ...


# The type of `connect`, which tests replace.
AcmeConnector = Callable[[], AbstractAsyncContextManager[AcmeCall]]


@contextlib.asynccontextmanager
async def connect() -> AsyncIterator[AcmeCall]:
    """Starts the child process, yields the function that calls it, and kills the process at the end."""
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", f"{__package__}.acme_process"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=_LINE_BYTES_MAX,
            env=os.environ | _CHILD_VARIABLES | requests_variables(),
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
            # A late answer must not be taken for the answer to the next call.
            with contextlib.suppress(ProcessLookupError):
                process.kill()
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
