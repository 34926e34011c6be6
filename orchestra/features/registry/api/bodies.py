"""Streams HTTP bodies between connections and files, for the registry's handlers.

A transfer holds about one chunk in memory, and is aborted after a minute without progress.
"""

import asyncio
import os
import re
from typing import Final

from orchestra.aio.rpc.web import Headers, HttpRequest, HttpResponse
from orchestra.base.log import get_logger
from orchestra.features.registry.api.disk import CHUNK_BYTES, PartialFile, RegistryDisk
from orchestra.features.registry.api.errors import RegistryApiError

log = get_logger("registry")

# A header of every response. `server.py` adds it to the responses that are not streamed.
API_VERSION: Final = ("docker-distribution-api-version", "registry/2.0")
_IDLE_TIMEOUT_SECONDS: Final = 60
# A download is sent in chunks of this size. The client has _IDLE_TIMEOUT_SECONDS to read each one.
_DOWNLOAD_CHUNK_BYTES: Final = CHUNK_BYTES // 4
_RANGE: Final = re.compile(r"bytes=([0-9]{0,18})-([0-9]{0,18})")


async def read(request: HttpRequest, size: int) -> bytes:
    """Reads a request's body until it has at least `size` bytes, or it ends. Raises: RegistryApiError."""
    parts = []
    try:
        while size > 0:
            async with asyncio.timeout(_IDLE_TIMEOUT_SECONDS):
                if not (part := await request.read()):
                    break
            parts.append(part)
            size -= len(part)
    except OSError as error:
        raise RegistryApiError(
            400, "BLOB_UPLOAD_INVALID", "the request's body broke off: send it again"
        ) from error
    return b"".join(parts)


async def receive(request: HttpRequest, disk: RegistryDisk, partial_file: PartialFile) -> None:
    """Appends a request's body to the file of an unfinished upload. Raises: RegistryApiError, OSError."""
    while chunk := await read(request, CHUNK_BYTES):
        await disk.run(partial_file.append, chunk)


async def send(
    request: HttpRequest, disk: RegistryDisk, digest: str, size: int, headers: Headers
) -> HttpResponse | None:
    """Responds with the file of a blob or manifest, or with the requested range of it.

    Returns None if it has streamed the response itself. Raises: OSError.
    """
    status = 200
    start = 0
    stop = size
    headers = [*headers, ("accept-ranges", "bytes"), ("content-type", "application/octet-stream")]
    if range_header := request.header("range"):
        status = 206
        (start, stop) = _range(range_header, size)
        if start >= stop:
            return HttpResponse(416, [("content-range", f"bytes */{size}")])
        headers.append(("content-range", f"bytes {start}-{stop - 1}/{size}"))
    headers.append(("content-length", str(stop - start)))
    if request.method == "HEAD":
        return HttpResponse(status, headers)
    with await disk.open(digest) as file:
        try:
            await request.begin(status, [*headers, API_VERSION])
            for at in range(start, stop, _DOWNLOAD_CHUNK_BYTES):
                chunk = await disk.run(os.pread, file.fileno(), min(_DOWNLOAD_CHUNK_BYTES, stop - at), at)
                await request.write(chunk, _IDLE_TIMEOUT_SECONDS)
        except OSError as error:
            log.info("a download broke off", digest=digest, why=repr(error))
            # The client must not mistake the response for a complete one.
            request.abort()
    return None


def _range(header: str, size: int) -> tuple[int, int]:
    """Returns the start and the exclusive end of a Range header. A malformed header gives an empty range."""
    found = _RANGE.fullmatch(header)
    if found is None:
        return 0, 0
    first, last = found.groups()
    if not first:
        # "bytes=-N" means the last N bytes.
        return max(size - int(last or 0), 0), size
    return int(first), min(int(last) + 1, size) if last else size
