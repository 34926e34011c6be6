"""Makes one attempt at a request to a bucket, and tells passing failures from lasting ones."""

import asyncio
import base64
import contextlib
import hashlib
import re
from collections.abc import AsyncIterator, Callable, Mapping
from http import HTTPStatus
from typing import Final, Self
from xml.etree.ElementTree import ParseError

import aiohttp
from aiohttp_s3_client import S3Client

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.errors import DestinationUnavailable, NoAnswer
from orchestra.features.backups.control.settings import BucketAddress

# The size limit of an XML response, such as one page of a listing.
_XML_BYTES_MAX: Final = 8 << 20
_SENT_CHUNK_BYTES: Final = 128 << 10
_PASSING_STATUSES: Final = {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS, *range(500, 600)} - {
    HTTPStatus.NOT_IMPLEMENTED,
    HTTPStatus.INSUFFICIENT_STORAGE,
}
# These come with the status 200, 400 or 409. A wrong digest means that the body was damaged on its way.
_PASSING_CODES: Final = (
    "BadDigest",
    "IncompleteBody",
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "XAmzContentSHA256Mismatch",
)
# The advice that is added to the message for each of S3's error codes.
_REMEDIES: Final = {
    "InvalidAccessKeyId": "check the access key",
    "SignatureDoesNotMatch": "check the secret key and --s3-region",
    "AuthorizationHeaderMalformed": "check --s3-region",
    "PermanentRedirect": "set --s3-endpoint and --s3-region to the bucket's",
    "NoSuchBucket": "create the bucket",
    "NoSuchKey": "`orchestra snapshot list` shows what is there",
    "RequestTimeTooSkewed": "set this machine's clock",
}


class Body:
    """The content of a request, with its digests."""

    def __init__(self, content: bytes) -> None:
        self.content = content
        self.md5 = hashlib.md5(content, usedforsecurity=False).digest()
        self.sha256 = hashlib.sha256(content).hexdigest()


class _Upload:
    """A body as aiohttp takes it, which reports its progress."""

    def __init__(self, content: bytes, on_progress: Callable[[], None]) -> None:
        self._content = content
        self._on_progress = on_progress

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for start in range(0, len(self._content), _SENT_CHUNK_BYTES):
            yield self._content[start : start + _SENT_CHUNK_BYTES]
            self._on_progress()


class Answer:
    """A response whose body has yet to be read."""

    def __init__(self, response: aiohttp.ClientResponse, failed: str, stall_seconds: float) -> None:
        self._response = response
        self._failed = failed
        self._stall_seconds = stall_seconds
        self.status = response.status
        self.size = response.content_length
        self.etag = response.headers.get("ETag", "")
        self.is_encrypted_by_server = "x-amz-server-side-encryption" in response.headers

    def has_md5(self, body: Body) -> bool:
        return self.etag.strip('"').lower() == body.md5.hex()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        """Returns the next chunk of the body."""
        async with asyncio.timeout(self._stall_seconds):
            chunk = await self._response.content.readany()
        if not chunk:
            raise StopAsyncIteration
        return chunk

    async def document(self) -> bytes:
        """Reads a body that is no object. Raises: OrchestraError if it or the status reports an error."""
        body = bytearray()
        async for chunk in self:
            body += chunk
            if len(body) >= _XML_BYTES_MAX:
                break
        # S3 may answer 200 before it has done the work, and then report a failure in the body.
        if self.status < 300 and not re.match(rb"\s*(<\?[^>]*>\s*)?<Error[\s>]", body):
            return bytes(body)
        # Only the error code is shown, because the rest may repeat the request, including the session token
        # of the S3 credentials.
        match = re.search(rb"<Code>(\w{1,80})</Code>", body)
        code = match[1].decode() if match else f"{self.status} {self._response.reason}"
        # The answer to HEAD has no code. A lasting error would have failed the listing that comes first.
        may_pass = self.status == HTTPStatus.BAD_REQUEST and self._response.method == "HEAD"
        if self.status in _PASSING_STATUSES or code in _PASSING_CODES or may_pass:
            raise DestinationUnavailable(f"{self._failed}: {code}")
        remedy = f": {_REMEDIES[code]}" if code in _REMEDIES else ""
        raise OrchestraError(f"{self._failed}: {code}{remedy}")


class Requests:
    """Sends requests for the objects in one folder of a bucket."""

    def __init__(self, client: S3Client, address: BucketAddress) -> None:
        self._client = client
        self._address = address

    @contextlib.asynccontextmanager
    async def send(
        self,
        action: str,
        method: str,
        name: str,
        body: Body | None = None,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        may_be_missing: bool = False,
    ) -> AsyncIterator[Answer]:
        """Sends a request for the object `name`, or for the bucket itself if that is "".

        `action`, such as "read", is only for error messages. With `may_be_missing`, the status 404 is no
        error. Raises: DestinationUnavailable if another attempt may work, and otherwise OrchestraError.
        """
        address = self._address
        path = f"{address.bucket}/{address.prefix}{name}" if name else address.bucket
        failed = f"cannot {action} {address}/{name} at {address.endpoint}"
        try:
            async with await self._response(method, path, body, query or {}, headers or {}) as response:
                answer = Answer(response, failed, address.line.stall_seconds)
                if answer.status >= 300 and not (may_be_missing and answer.status == HTTPStatus.NOT_FOUND):
                    await answer.document()
                yield answer
        except aiohttp.ClientConnectorCertificateError as error:
            why = getattr(error.certificate_error, "verify_message", error)
            raise OrchestraError(f"{failed}: {why}: check the address and --s3-ca-file") from error
        except aiohttp.ClientConnectorError as error:
            raise NoAnswer(f"{failed}: {error.strerror or 'no connection'}") from error
        except aiohttp.ClientError as error:
            raise NoAnswer(f"{failed}: {error}") from error
        except TimeoutError as error:
            address.line.note_stall()
            raise NoAnswer(f"{failed}: no answer in time") from error
        except ParseError as error:
            raise NoAnswer(f"{failed}: the answer is not S3's: check --s3-endpoint") from error

    async def _response(
        self, method: str, path: str, body: Body | None, query: Mapping[str, str], headers: Mapping[str, str]
    ) -> aiohttp.ClientResponse:
        """Returns the response once its headers have come. aiohttp has no timeout for a stalled upload."""
        clock = asyncio.get_running_loop().time
        stall_seconds = self._address.line.stall_seconds
        is_waiting = True

        def extend_limit() -> None:
            if is_waiting and not limit.expired():
                limit.reschedule(clock() + stall_seconds)

        if body is not None:
            # A bucket with Object Lock requires Content-MD5.
            md5 = base64.b64encode(body.md5).decode()
            headers = {"Content-MD5": md5, "Content-Type": "application/octet-stream"}
        try:
            async with asyncio.timeout(stall_seconds) as limit:
                return await self._client.request(
                    method,
                    path,
                    headers=dict(headers),
                    params=dict(query),
                    data=_Upload(body.content, extend_limit) if body else None,
                    data_length=len(body.content) if body else None,
                    content_sha256=body.sha256 if body else None,
                    # A backup must go only to the configured endpoint.
                    allow_redirects=False,
                )
        finally:
            is_waiting = False
