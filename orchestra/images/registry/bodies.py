"""Streams HTTP bodies between connections and files.

Bound: a transfer holds one chunk in memory, and ends after a minute of silence.
"""

import asyncio
import os
from collections.abc import Mapping
from typing import Final

from aiohttp import web
from aiohttp.http import HttpProcessingError

from orchestra.base.log import get_logger
from orchestra.images.registry.disk import CHUNK_BYTES, Disk, Draft
from orchestra.images.registry.errors import Refusal

log = get_logger("registry")

_SILENCE_SECONDS: Final = 60


async def read(request: web.BaseRequest, size: int) -> bytes:
    """Reads `size` bytes of a request's body, or fewer if the body ends first. Raises: Refusal."""
    parts = []
    try:
        while size and not request.content.at_eof():
            async with asyncio.timeout(_SILENCE_SECONDS):
                parts.append(await request.content.read(size))
            size -= len(parts[-1])
    except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
        raise Refusal(400, "BLOB_UPLOAD_INVALID", "the request's body broke off: send it again") from error
    return b"".join(parts)


async def receive(request: web.BaseRequest, disk: Disk, draft: Draft) -> None:
    """Appends a request's body to a draft. Raises: Refusal, OSError."""
    while chunk := await read(request, CHUNK_BYTES):
        await disk.run(draft.append, chunk)


async def send(
    request: web.BaseRequest, disk: Disk, digest: str, size: int, headers: Mapping[str, str]
) -> web.StreamResponse:
    """Answers with a piece, or with the range that the request names. Raises: OSError."""
    response, start, stop = web.StreamResponse(headers={**headers, "Accept-Ranges": "bytes"}), 0, size
    if "Range" in request.headers:
        try:
            start, stop, _ = request.http_range.indices(size)
        except ValueError:
            stop = 0
        if start >= stop:
            return web.Response(status=416, headers={"Content-Range": f"bytes */{size}"})
        response.set_status(206)
        response.headers["Content-Range"] = f"bytes {start}-{stop - 1}/{size}"
    response.content_length = stop - start
    response.content_type = "application/octet-stream"
    if request.method == "HEAD":
        return response
    with await disk.run(disk.path(digest).open, "rb", 0) as file:
        try:
            await response.prepare(request)
            step = CHUNK_BYTES // 4
            for at in range(start, stop, step):
                chunk = await disk.run(os.pread, file.fileno(), min(step, stop - at), at)
                async with asyncio.timeout(_SILENCE_SECONDS):
                    await response.write(chunk)
        except OSError as error:
            # The status is sent, so only the end of the connection can tell the client.
            log.info("a download broke off", digest=digest, why=repr(error))
            if request.transport is not None:
                request.transport.abort()
    return response
