"""The operations on a folder of a bucket. Each of their requests is retried."""

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element, ParseError, SubElement, fromstring, tostring

import aiohttp
from aiohttp_s3_client import S3Client
from aiohttp_s3_client.credentials import StaticCredentials

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.credentials import load_credentials
from orchestra.features.backups.control.s3.requests import Answer, Body, Requests
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.features.backups.restic import FILE_BYTES_MAX

_TIMEOUT: Final = aiohttp.ClientTimeout(connect=15)
# The size of one part of a multipart upload, which is read into memory. S3 allows at most 10,000 parts.
PART_BYTES: Final = 8 << 20
_PARTS_MAX: Final = 10_000
# The most pages of a folder's listing. With 1,000 files of restic on each, that is over 4 TB.
_PAGES_MAX: Final = 1000


class _Listing(NamedTuple):
    """The objects in a folder with their sizes, and its subfolders."""

    sizes: dict[str, int]
    folders: list[str]


class _Receipt(NamedTuple):
    etag: str
    # Whether the store has shown that it has received the content intact.
    is_confirmed: bool


class Bucket:
    """A BackupDestination that is a folder in an S3 bucket."""

    def __init__(self, client: S3Client, address: BucketAddress) -> None:
        self._send = Requests(client, address).send
        self._retry = address.line.retry
        self._address = address

    async def sizes(self) -> dict[str, int]:
        return (await self._list("", delimiter="/")).sizes

    async def folders(self, folder: str) -> list[str]:
        return (await self._list(f"{folder}/", delimiter="/")).folders

    async def sizes_below(self, folder: str) -> dict[str, int]:
        return (await self._list(f"{folder}/")).sizes

    async def _list(self, folder: str, **query: str) -> _Listing:
        """Lists a folder page by page, with names relative to it. `folder` is empty or ends in a slash."""
        prefix = self._address.prefix + folder
        query.update({"list-type": "2", "prefix": prefix})

        async def next_page() -> tuple[_Listing, str]:
            async with self._send("list", "GET", "", query=query) as answer:
                return _parse_listing(await answer.document())

        found = _Listing({}, [])
        for _ in range(_PAGES_MAX):
            page, token = await self._retry(next_page)
            found.sizes.update((key.removeprefix(prefix), size) for key, size in page.sizes.items())
            found.folders.extend(key.removeprefix(prefix).removesuffix("/") for key in page.folders)
            if not token:
                return found
            query["continuation-token"] = token
        raise OrchestraError(f"{self._address}: has too many objects: give backups a folder of their own")

    async def size(self, name: str) -> int | None:
        answer = await self._retry(partial(self._head, name))
        return answer.size if answer else None

    async def _head(self, name: str) -> Answer | None:
        async with self._send("read", "HEAD", name, may_be_missing=True) as answer:
            return None if answer.status == HTTPStatus.NOT_FOUND else answer

    async def read(self, name: str, offset: int = 0, length: int = 0) -> bytes | None:
        chunks: list[bytes] = []
        download = _Download(chunks.append, offset, length, bytes_max=FILE_BYTES_MAX)
        return b"".join(chunks) if await self._download(name, download, may_be_missing=True) else None

    async def get(self, name: str, target: Path) -> None:
        """Downloads an object to `target`."""
        with target.open("wb") as file:
            await self._download(name, _Download(file.write), may_be_missing=False)

    async def _download(self, name: str, download: "_Download", *, may_be_missing: bool) -> bool:
        """Returns whether the object exists."""

        async def attempt() -> bool:
            headers = download.headers()
            async with self._send(
                "read", "GET", name, headers=headers, may_be_missing=may_be_missing
            ) as answer:
                if answer.status == HTTPStatus.NOT_FOUND:
                    return False
                await download.receive(answer)
                return True

        return await self._retry(attempt, progress=lambda: download.position)

    async def write(self, name: str, content: bytes) -> bool:
        """Uploads an object in one request."""
        return (await self._upload(name, content)).is_confirmed

    async def put(self, name: str, source: Path) -> bool:
        """Uploads a file, in parts if it is large. The object appears only when it is whole."""
        size = source.stat().st_size
        # The division rounds up.
        part_bytes = max(PART_BYTES, -(-size // _PARTS_MAX))
        with source.open("rb") as file:
            if size <= part_bytes:
                return await self.write(name, file.read())
            return await self._put_parts(name, iter(partial(file.read, part_bytes), b""), size)

    async def _put_parts(self, name: str, parts: Iterable[bytes], size: int) -> bool:
        """Uploads an object with S3's multipart API. After a failure, it deletes the uploaded parts."""
        upload = {"uploadId": await self._retry(partial(self._begin_parts, name))}
        try:
            listing = Element("CompleteMultipartUpload")
            is_confirmed = True
            for number, content in enumerate(parts, 1):
                receipt = await self._upload(name, content, partNumber=str(number), **upload)
                is_confirmed &= receipt.is_confirmed
                part = SubElement(listing, "Part")
                SubElement(part, "PartNumber").text = str(number)
                SubElement(part, "ETag").text = receipt.etag
            await self._join_parts(name, upload, Body(tostring(listing)), size)
        except OrchestraError as error:
            try:
                await self._delete("delete the parts of", name, upload)
            except OrchestraError as cleanup_error:
                raise OrchestraError(f"{error}; {cleanup_error}") from error
            raise
        return is_confirmed

    async def _begin_parts(self, name: str) -> str:
        async with self._send("write", "POST", name, Body(b""), query={"uploads": ""}) as answer:
            return fromstring(await answer.document()).findtext("{*}UploadId", "")

    async def _join_parts(self, name: str, upload: Mapping[str, str], listing: Body, size: int) -> None:
        replaced = await self._retry(partial(self._head, name))
        is_repeat = False

        async def attempt() -> None:
            nonlocal is_repeat
            # If only the answer was lost, the store has forgotten the upload.
            stored = await self._head(name) if is_repeat else None
            if stored and stored.size == size and (replaced is None or stored.etag != replaced.etag):
                return
            is_repeat = True
            async with self._send("write", "POST", name, listing, query=upload) as answer:
                # This fails for an answer that ends before it has told the outcome.
                fromstring(await answer.document())

        await self._retry(attempt)

    async def _upload(self, name: str, content: bytes, **part: str) -> _Receipt:
        """Uploads an object, or one of its parts."""
        body = await asyncio.to_thread(Body, content)
        is_repeat = False

        async def attempt() -> _Receipt:
            nonlocal is_repeat
            # Only the answer may have been lost. And during an outage, this request fails at no cost.
            stored = await self._head(name) if is_repeat else None
            if stored and not part and stored.has_md5(body):
                return _Receipt(stored.etag, is_confirmed=True)
            is_repeat = True
            async with self._send("write", "PUT", name, body, query=part) as answer:
                await answer.document()
                # The ETag of an encrypted object is no MD5, but a store that encrypts checks Content-MD5.
                return _Receipt(answer.etag, answer.has_md5(body) or answer.is_encrypted_by_server)

        return await self._retry(attempt)

    async def delete(self, name: str) -> None:
        await self._delete("delete", name, {})

    async def _delete(self, action: str, name: str, query: Mapping[str, str]) -> None:
        async def attempt() -> None:
            # Some stores answer 404 if an earlier attempt has succeeded.
            async with self._send(action, "DELETE", name, query=query, may_be_missing=True) as answer:
                if answer.status != HTTPStatus.NOT_FOUND:
                    await answer.document()

        await self._retry(attempt)


class _Download:
    """A range of an object, which each attempt continues. A length of 0 means all up to the end."""

    def __init__(
        self, write: Callable[[bytes], object], offset: int = 0, length: int = 0, bytes_max: int = 1 << 62
    ) -> None:
        self._write = write
        # The offset of the next byte in the object.
        self.position = offset
        self._last = str(offset + length - 1) if length else ""
        self._end = offset + min(length or bytes_max, bytes_max)

    def headers(self) -> dict[str, str]:
        return {"Range": f"bytes={self.position}-{self._last}"} if self.position or self._last else {}

    async def receive(self, answer: Answer) -> None:
        # A server may ignore the range.
        offset = self.position if answer.status == HTTPStatus.PARTIAL_CONTENT else 0
        end = self._end if answer.size is None else min(self._end, offset + answer.size)
        async for chunk in answer:
            wanted = chunk[self.position - offset : end - offset]
            self._write(wanted)
            self.position += len(wanted)
            offset += len(chunk)
            if offset >= end:
                break


def _parse_listing(body: bytes) -> tuple[_Listing, str]:
    """Parses one page of a listing, and returns it with the next page's token. Raises: ParseError.

    The parser of aiohttp_s3_client drops objects without a storage class, which some S3 servers leave out.
    """
    root = fromstring(body)
    sizes = {
        each.findtext("{*}Key", ""): each.findtext("{*}Size", "0") for each in root.findall("{*}Contents")
    }
    if not root.tag.endswith("ListBucketResult") or not all(map(str.isdecimal, sizes.values())):
        raise ParseError("no list of objects")
    folders = [each.findtext("{*}Prefix", "") for each in root.findall("{*}CommonPrefixes")]
    page = _Listing({key: int(size) for key, size in sizes.items()}, folders)
    return page, root.findtext("{*}NextContinuationToken", "")


@contextlib.asynccontextmanager
async def open_bucket(address: BucketAddress) -> AsyncIterator[Bucket]:
    """Loads the credentials, and opens a Bucket for the block. Raises: OrchestraError."""
    keys = address.credentials or load_credentials(address.credentials_file)
    # Explicit credentials keep aiohttp_s3_client from searching for its own.
    credentials = StaticCredentials(keys.access_key, keys.secret_key, keys.token or None, address.region)
    try:
        tls = ssl.create_default_context(cafile=address.ca_file or None, cadata=address.authorities or None)
    except (OSError, TypeError) as error:
        # The TypeError is for text that is not ASCII.
        which = address.ca_file or "this"
        raise OrchestraError(f"--s3-ca-file: {which} is no file with a certificate") from error
    # Use the same flags under every Python version. STRICT, the default from 3.13 on, is turned off: it
    # refuses a CA certificate without the extension keyUsage, which a plain `openssl req -x509` leaves out.
    # PARTIAL_CHAIN lets an intermediate CA's certificate be trusted without its root.
    tls.verify_flags = tls.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls), timeout=_TIMEOUT) as session:
        yield Bucket(S3Client(session, address.endpoint, credentials=credentials), address)
