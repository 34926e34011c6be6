"""Sends one message or one heartbeat, within a time limit."""

import asyncio
import contextlib
import importlib.util
import json
import os
import sys
from collections.abc import Sequence
from typing import Final

from orchestra.aio.loading import import_in_thread
from orchestra.base.system.trusted_authorities import requests_variables
from orchestra.base.url_logins import with_login_for_latin1
from orchestra.features.diagnosis.control.notifications.failures import (
    Failure,
    describe_error,
    describe_status,
)
from orchestra.features.diagnosis.control.notifications.messages import Message

_MESSAGE_SECONDS: Final = 60
_HEARTBEAT_SECONDS: Final = 15


async def send_message(url: str, message: Message | None, only: Sequence[int] = ()) -> Failure | None:
    """Without a message, this only checks the URL. `only` is an earlier attempt's `Failure.missed`."""
    if importlib.util.find_spec("apprise") is None:
        return Failure("the leading master lacks the Python library apprise")
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", f"{__package__}.apprise_process"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            # A traceback could quote the URL.
            stderr=asyncio.subprocess.DEVNULL,
            env=os.environ | requests_variables(),
        )
    except OSError as error:
        return Failure(f"the leading master cannot start a process: {error.strerror}")
    assert process.stdin is not None
    assert process.stdout is not None
    result = b""
    try:
        process.stdin.write(json.dumps([url, message, only]).encode() + b"\n")
        async with asyncio.timeout(_MESSAGE_SECONDS):
            async for line in process.stdout:
                result = line
            await process.wait()
    except TimeoutError as error:
        if not result:
            return Failure(describe_error(error))
    finally:
        process.stdin.close()
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    try:
        failure = json.loads(result)
    except ValueError:
        return Failure(f"the sending process has ended with the code {process.returncode}")
    return None if failure is None else Failure(*failure)


async def send_heartbeat(url: str) -> Failure | None:
    await import_in_thread("aiohttp.client")
    from aiohttp.client import ClientError, ClientSession, InvalidUrlClientError

    try:
        async with (
            asyncio.timeout(_HEARTBEAT_SECONDS),
            ClientSession(trust_env=True) as session,
            # A redirect may lead to a login page, which answers with 200.
            session.get(with_login_for_latin1(url), allow_redirects=False) as response,
        ):
            return None if response.status < 300 else Failure(describe_status(response.status))
    except (ClientError, OSError, ValueError) as error:
        if type(error) is InvalidUrlClientError:
            return Failure("the URL is malformed", is_invalid=True)
        return Failure(describe_error(error))
