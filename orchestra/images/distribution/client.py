"""A client for the requests of the OCI distribution specification, with failover between servers.

A registry may have several equivalent endpoints: the built-in registry has one on each master, and those are
marked `in_cluster`.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, Self, TypeVar

from yarl import URL

from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS
from orchestra.aio.waiting import run_to_completion
from orchestra.images.distribution.endpoints import RegistryEndpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.retries import Retries
from orchestra.images.distribution.session import RegistrySession, as_registry_errors, location_of, read_up_to
from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of, is_digest
from orchestra.images.oci.documents import load_object, members
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Descriptor, Index, Manifest, parse_manifest
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.targets import NodeTarget

T = TypeVar("T")
_ACCEPT: Final = {"Accept": ", ".join(media_types.INDEXES + media_types.MANIFESTS)}
_OCTETS: Final = {"Content-Type": "application/octet-stream"}
# How many image indexes may be nested above a manifest.
_INDEX_DEPTH_MAX: Final = 4
# The pause after a failed attempt to download a blob, for each round of attempts at all endpoints. Receiving
# data resets the count of rounds. A failure after the last round ends the download.
_PAUSES_S: Final = (0.0, 0.1, 0.5)
# A download may be interrupted _INTERRUPTIONS_MAX times, and once more for each _BYTES_PER_INTERRUPTION
# bytes that it has received.
_INTERRUPTIONS_MAX: Final = 100
_BYTES_PER_INTERRUPTION: Final = 1 << 16
_FOREIGN_URLS_MAX: Final = 5
_NAMES_PER_PAGE: Final = 1000
_PAGES_MAX: Final = 1000


class FetchedManifest(NamedTuple):
    """A manifest or an index, and its exact bytes."""

    digest: str
    data: bytes
    parsed: Manifest | Index


class RegistryClient:
    """A client of one registry with equivalent endpoints. It uses one endpoint until that fails.

        async with RegistryClient(endpoints) as registry:
            digest, manifest = await registry.resolve("web", "2", platform)

    A version is a tag or a digest. Methods raise FormatError for damaged contents, and otherwise
    RegistryError, whose `status` is the HTTP status, or 0 if no complete answer came.
    """

    def __init__(self, endpoints: Sequence[RegistryEndpoint]) -> None:
        # Whether the endpoints are several masters, and the fastest of them has yet to be found.
        self._needs_probe = len(endpoints) > 1 and all(each.in_cluster for each in endpoints)
        self._probe_lock = asyncio.Lock()
        if self._needs_probe:
            # With this header, a master that is not ready fails the request at once, so that the client can
            # try the next master. Without it, the master would make the request wait.
            endpoints = [
                replace(each, headers=(*each.headers, HAS_OTHER_MASTERS), has_fallback=True)
                for each in endpoints
            ]
        self._sessions = [RegistrySession(each, is_last=not each.has_fallback) for each in endpoints]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections to all endpoints, and finishes that even if the caller is cancelled."""
        await run_to_completion(asyncio.gather(*(session.close() for session in self._sessions)))

    async def manifest(self, repository: str, version: str) -> FetchedManifest:
        """Fetches a manifest or an index, and verifies it if `version` is a digest."""

        async def get(session: RegistrySession) -> tuple[bytes, str]:
            url = session.url(f"{repository}/manifests/{version}")
            async with session.request("GET", url, _pull_scope(repository), _ACCEPT) as response:
                return await read_up_to(response, MANIFEST_BYTES_MAX + 1), response.content_type

        data, content_type = await self._with_failover(get)
        parsed = parse_manifest(data, content_type)
        if is_digest(version) and digest_of(data, like=version) != version:
            raise FormatError(f"the manifest does not match its digest {version}")
        return FetchedManifest(version if is_digest(version) else digest_of(data), data, parsed)

    async def manifest_digest(self, repository: str, version: str) -> str:
        """Returns the digest that the registry reports for a version, or "" if it reports none.

        This is a HEAD request, which Docker Hub does not count as a pull.
        """

        async def head(session: RegistrySession) -> str:
            url = session.url(f"{repository}/manifests/{version}")
            async with session.request("HEAD", url, _pull_scope(repository), _ACCEPT) as response:
                return response.headers.get("Docker-Content-Digest", "")

        return await self._with_failover(head)

    async def resolve(
        self, repository: str, version: str, platform: Platform, node: NodeTarget | None = None
    ) -> tuple[str, Manifest]:
        """Returns the digest of a version, which may be that of an index, and the manifest for a platform.

        An image that runs with the node's Python is chosen only if it fits the Python and C library that
        `node` describes.
        """
        digest, _, found = await self.manifest(repository, version)
        for _depth in range(_INDEX_DEPTH_MAX):
            if isinstance(found, Manifest):
                break
            found = (await self.manifest(repository, found.choose(platform, node).digest)).parsed
        if not isinstance(found, Manifest):
            raise FormatError("the image's indexes are nested too deeply")
        return digest, found

    async def blob(self, repository: str, blob: Descriptor, offset: int = 0) -> AsyncGenerator[bytes, None]:
        """Yields a blob's bytes from `offset` on, resuming after errors. The caller checks the digest."""
        # The failures since the last data arrived, and all failures.
        failures_without_data = 0
        interruptions = 0
        # A foreign layer is not in the registry, but at one of its own URLs.
        foreign_urls = [each for each in blob.urls if each.startswith(("http://", "https://"))]
        del foreign_urls[_FOREIGN_URLS_MAX:]
        foreign_url = None
        await self._prefer_fastest()
        while offset < blob.size:
            session = self._sessions[0]
            with as_registry_errors(session.name):
                url = (
                    URL(foreign_url, encoded=True)
                    if foreign_url
                    else session.url(f"{repository}/blobs/{blob.digest}")
                )
            try:
                async with aclosing(download(session, url, _pull_scope(repository), blob, offset)) as chunks:
                    async for chunk in chunks:
                        offset += len(chunk)
                        failures_without_data = 0
                        yield chunk
            except RegistryError as error:
                if error.status == 404 and foreign_urls and not session.endpoint.in_cluster:
                    foreign_url = foreign_urls.pop(0)
                    continue
                failed_rounds = failures_without_data // len(self._sessions)
                # If the server has answered with a transient error status and has no fallback,
                # `session.request` has already repeated the request.
                was_retried = error.status and not session.endpoint.has_fallback
                is_final = not error.is_transient or was_retried
                if (
                    is_final
                    or failed_rounds == len(_PAUSES_S)
                    or interruptions >= _INTERRUPTIONS_MAX + offset // _BYTES_PER_INTERRUPTION
                ):
                    raise
                self._demote(session)
                failures_without_data += 1
                interruptions += 1
                await asyncio.sleep(_PAUSES_S[failed_rounds])

    async def read_blob(
        self, repository: str, blob: Descriptor, bytes_max: int = MANIFEST_BYTES_MAX
    ) -> bytes:
        """Returns a small blob whole, after checking its digest."""
        if blob.size > bytes_max:
            raise FormatError(f"the blob {blob.digest} is larger than {bytes_max} bytes")
        data = b"".join([chunk async for chunk in self.blob(repository, blob)])
        if digest_of(data, like=blob.digest) != blob.digest:
            raise FormatError(f"a blob does not match its digest {blob.digest}")
        return data

    async def has_blob(self, repository: str, digest: str) -> bool:
        """Whether the repository has a blob already, so that it need not be uploaded."""

        async def head(session: RegistrySession) -> bool:
            async with session.request(
                "HEAD", session.url(f"{repository}/blobs/{digest}"), _pull_scope(repository)
            ):
                return True

        try:
            return await self._with_failover(head)
        except RegistryError as error:
            if error.status != 404:
                raise
            return False

    async def put_blob(self, repository: str, digest: str, contents: bytes | Path) -> None:
        """Uploads a blob. It also raises OSError if the file cannot be read."""

        async def upload(session: RegistrySession) -> None:
            scope = _push_scope(repository)
            start = session.url(f"{repository}/blobs/uploads/")
            retries = Retries(is_last=not session.endpoint.has_fallback)
            while True:
                async with session.request("POST", start, scope) as response:
                    location = location_of(response)
                url = URL(f"{location}{'&' if location.query_string else '?'}digest={digest}", encoded=True)
                try:
                    async with session.request("PUT", url, scope, _OCTETS, contents, repeats=False):
                        return
                except RegistryError as error:
                    # A server error ends the upload at the server, so the next attempt begins a new upload.
                    if error.status < 500:
                        raise
                    pause_s = retries.pause_s(error.status)
                    if not pause_s:
                        raise
                await asyncio.sleep(pause_s)

        await self._with_failover(upload)

    async def put_manifest(self, repository: str, version: str, data: bytes, media_type: str) -> str:
        """Uploads a manifest or an index, and returns its digest. All that it refers to must be uploaded."""

        async def put(session: RegistrySession) -> str:
            url = session.url(f"{repository}/manifests/{version}")
            async with session.request(
                "PUT", url, _push_scope(repository), {"Content-Type": media_type}, data
            ):
                return version if is_digest(version) else digest_of(data)

        return await self._with_failover(put)

    async def delete_manifest(self, repository: str, version: str) -> None:
        """Deletes a tag or, if `version` is a digest, the manifest itself."""

        async def delete(session: RegistrySession) -> None:
            url = session.url(f"{repository}/manifests/{version}")
            async with session.request("DELETE", url, f"repository:{repository}:delete"):
                pass

        await self._with_failover(delete)

    async def repositories(self) -> list[str]:
        """Returns the names of the registry's repositories."""
        return await self._names("_catalog", "registry:catalog:*", "repositories")

    async def tags(self, repository: str) -> list[str]:
        """Returns the tags of a repository, or an empty list if the repository is unknown."""
        try:
            return await self._names(f"{repository}/tags/list", _pull_scope(repository), "tags")
        except RegistryError as error:
            if error.status != 404:
                raise
            return []

    async def _names(self, path: str, scope: str, key: str) -> list[str]:
        """Fetches all pages of a list. `scope` is the token scope, and `key` the JSON key of the names."""

        async def read(session: RegistrySession) -> list[str]:
            names: list[str] = []
            for _page in range(_PAGES_MAX):
                url = session.url(path).with_query(
                    {"n": _NAMES_PER_PAGE, **({"last": names[-1]} if names else {})}
                )
                async with session.request("GET", url, scope) as response:
                    body = await read_up_to(response, MANIFEST_BYTES_MAX + 1)
                    names += members(load_object(body, f"the list of {key}", MANIFEST_BYTES_MAX), key, str)
                    if "next" not in response.links:
                        return names
            raise FormatError(f"the list of {key} has more than {_PAGES_MAX} pages")

        return await self._with_failover(read)

    async def _prefer_fastest(self) -> None:
        """Moves the master that answers first to the front, as an unresponsive one would cost a timeout."""
        async with self._probe_lock:
            if not self._needs_probe:
                return
            self._needs_probe = False
            sessions = self._sessions
            # If no master answers, the caller's request fails and reports why.
            with suppress(RegistryError):
                pings = [partial(_ping, each) for each in sessions]
                fastest_index, _ = await first_to_succeed(pings, failures=(RegistryError,))
                self._sessions = [*sessions[fastest_index:], *sessions[:fastest_index]]

    async def _with_failover(self, attempt: Callable[[RegistrySession], Awaitable[T]]) -> T:
        """Runs `attempt` with one endpoint after another, until it succeeds or fails permanently."""
        await self._prefer_fastest()
        errors = []
        for session in self._sessions:
            try:
                return await attempt(session)
            except RegistryError as error:
                if not error.is_transient:
                    raise
                errors.append(error)
                self._demote(session)
        message = "; ".join(dict.fromkeys(map(str, errors)))
        raise RegistryError(message, max((each.status for each in errors), default=0))

    def _demote(self, session: RegistrySession) -> None:
        """Moves an endpoint to the end of the order."""
        self._sessions = [*(each for each in self._sessions if each is not session), session]


async def _ping(session: RegistrySession) -> None:
    """Returns once a server has answered with anything but a transient error. Raises: RegistryError."""
    try:
        async with session.request("GET", session.url(path=""), scope=""):
            pass
    except RegistryError as error:
        if error.is_transient:
            raise


async def download(
    session: RegistrySession, url: URL, scope: str, blob: Descriptor, offset: int
) -> AsyncGenerator[bytes, None]:
    """Makes one attempt to download a blob from `offset` on. Raises: RegistryError, FormatError."""
    async with session.request(
        "GET", url, scope, {"Range": f"bytes={offset}-"} if offset else {}
    ) as response:
        # A server may ignore Range, or begin at an earlier byte.
        position = offset if response.status == 206 else 0
        if content_range := re.match(r"bytes ([0-9]{1,19})-", response.headers.get("Content-Range", "")):
            position = int(content_range[1])
        if position > offset:
            why = f"{session.name} sends {blob.digest} from byte {position} on, and not from {offset}"
            raise RegistryError(why, response.status)
        async for chunk in response.content.iter_any():
            skipped = max(0, offset - position)
            position += len(chunk)
            if position > blob.size:
                break
            if position > offset:
                yield chunk[skipped:]
    if position > blob.size:
        raise FormatError(f"{session.name} sends more than the {blob.size} bytes of {blob.digest}")
    if position < blob.size:
        raise RegistryError(f"{session.name} sends only {position} of the {blob.size} bytes of {blob.digest}")


def _pull_scope(repository: str) -> str:
    return f"repository:{repository}:pull"


def _push_scope(repository: str) -> str:
    return f"repository:{repository}:pull,push"
