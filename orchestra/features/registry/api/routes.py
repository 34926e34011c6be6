"""The HTTP handlers of the built-in image registry (OCI distribution specification 1.1).

Masters copy pieces from each other through the path /v2/_pieces/, which is not in the specification.
"""

import re
import time
from collections.abc import Awaitable, Callable
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlencode

from orchestra.aio.rpc.web import HttpRequest, HttpResponse, json_reply
from orchestra.base.errors import Unavailable
from orchestra.features.registry.api import bodies
from orchestra.features.registry.api.disk import PartialFile
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.features.registry.api.headers import MASTER_NAME_HEADER
from orchestra.features.registry.api.records import parts_of
from orchestra.features.registry.api.storage import RegistryStorage
from orchestra.images.oci.digests import check_digest, digest_of, is_digest
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Descriptor, Manifest, parse_manifest
from orchestra.images.oci.media_types import OCI_INDEX
from orchestra.images.oci.references import is_repository, is_tag
from orchestra.images.records import BLOBS, MANIFESTS, TAGS, ImageRecord, key_of, record_of
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.node_authorizer import CONNECT_PEER, image_right

_DIGEST_HEADER: Final = "docker-content-digest"
_PAGE_MAX: Final = 10_000
_PATH: Final = re.compile(r"/v2/(.+?)/(blobs/uploads|blobs|manifests|tags|referrers)/([^/]*)")
_CONTENT_RANGE: Final = re.compile(r"(?:bytes[ =])?([0-9]{1,18})-([0-9]{1,18})")


class RegistryRequest:
    """One request to the registry. Its attribute `rights` lists the permissions that the caller needs.

    The constructor raises RegistryApiError for an unknown path or method.
    """

    def __init__(self, storage: RegistryStorage, request: HttpRequest) -> None:
        self._request = request
        self._path, _, query = request.target.partition("?")
        # Reversed, so that the first value of a repeated parameter counts.
        self._query = dict(reversed(parse_qsl(query, keep_blank_values=True)))
        self._disk = storage.disk
        self._pieces = storage.pieces
        self._records = storage.records
        self._uploads = storage.uploads
        # `section` is the section of the API, such as "blobs". `_item` is the last path segment: a tag, a
        # digest or an upload id.
        self._repository, section, self._item = _split(unquote(self._path))
        route = _ROUTES.get((section, "GET" if request.method == "HEAD" else request.method))
        if route is None:
            raise RegistryApiError(405, "UNSUPPORTED", f"this path does not take {request.method}")
        self._verb, self._handler = route
        self.rights = [image_right(self._verb, self._repository)] if self._verb else []
        if section == "_pieces":
            self.rights = [CONNECT_PEER]

    async def answer(self) -> HttpResponse | None:
        """Runs the request's handler. Returns None if the handler has streamed the response itself.

        Raises: ApiError, OSError, and FormatError for a malformed digest.
        """
        return await self._handler(self)

    async def _version(self) -> HttpResponse:
        """Answers GET /v2/, with which a client checks that the server supports this API."""
        return json_reply({})

    async def _blob(self) -> ImageRecord:
        record = await self._records.find(key_of(BLOBS, self._repository, check_digest(self._item)))
        if record is None:
            raise RegistryApiError(404, "BLOB_UNKNOWN", f"{self._repository} has no blob {self._item}")
        return record

    async def _is_available(self, record: ImageRecord) -> bool:
        """Whether this master has a blob's file or can fetch it.

        If not, the callers treat the blob as missing. A pushing client then uploads it, which restores it.
        """
        try:
            await self._pieces.ensure_local(record)
        except Unavailable:
            return False
        return True

    async def _get_blob(self) -> HttpResponse | None:
        record = await self._blob()
        if self._request.method != "HEAD":
            await self._pieces.ensure_local(record)
        elif not await self._is_available(record):
            return HttpResponse(404)
        return await bodies.send(
            self._request, self._disk, record.digest, record.size, [(_DIGEST_HEADER, record.digest)]
        )

    async def _delete_blob(self) -> HttpResponse:
        await self._records.remove(await self._blob())
        return HttpResponse(202)

    async def _begin_upload(self) -> HttpResponse:
        """Mounts a blob from another repository, takes a monolithic upload, or opens an upload session."""
        query = self._query
        source = query.get("from", "")
        digest = query.get("mount", "")
        if is_repository(source) and is_digest(digest) and await CALLER.get().may(image_right("get", source)):
            found = await self._records.find(key_of(BLOBS, source, digest))
            if found is not None and await self._is_available(found):
                # `add` fails if the blob has been deleted from `source` meanwhile.
                source_blob = Descriptor(media_type="", digest=digest, size=found.size)
                required_records = [(found.key, source_blob)]
                await self._records.add(found._replace(repository=self._repository), required_records)
                return self._created("blobs", digest)
        self._item = await self._uploads.begin(self._repository)
        if "digest" not in query:
            return self._progress(202, size=0)
        try:
            return await self._finish_upload()
        finally:
            await self._uploads.end(self._item)

    async def _append(self, draft: PartialFile) -> None:
        if content_range := self._request.header("content-range"):
            chunk = _CONTENT_RANGE.fullmatch(content_range)
            if chunk is None or int(chunk[1]) != draft.size:
                raise RegistryApiError(
                    416, "BLOB_UPLOAD_INVALID", f"the next chunk begins at byte {draft.size}"
                )
        await bodies.receive(self._request, self._disk, draft)

    async def _continue_upload(self) -> HttpResponse:
        async with self._uploads.use(self._repository, self._item) as draft:
            await self._append(draft)
            return self._progress(202, draft.size)

    async def _finish_upload(self) -> HttpResponse:
        digest = check_digest(self._query.get("digest", ""))
        async with self._uploads.use(self._repository, self._item) as draft:
            await self._append(draft)
            try:
                await self._disk.run(self._disk.commit, draft, digest)
            finally:
                await self._uploads.end(self._item)
        record = ImageRecord(
            BLOBS, self._repository, name=digest, digest=digest, size=draft.size, pushed=int(time.time())
        )
        # The file is copied to a majority of the masters before its record is written.
        await self._pieces.replicate(record)
        await self._records.add(record)
        return self._created("blobs", digest)

    async def _get_upload(self) -> HttpResponse:
        async with self._uploads.use(self._repository, self._item) as draft:
            return self._progress(204, draft.size)

    async def _cancel_upload(self) -> HttpResponse:
        async with self._uploads.use(self._repository, self._item):
            await self._uploads.end(self._item)
        return HttpResponse(204)

    def _progress(self, status: int, size: int) -> HttpResponse:
        """Returns a response that tells the client the upload's URL, and that `size` bytes have arrived."""
        location = f"/v2/{self._repository}/blobs/uploads/{self._item}"
        received = f"0-{max(size - 1, 0)}"
        return HttpResponse(
            status, [("location", location), ("range", received), ("docker-upload-uuid", self._item)]
        )

    def _created(self, section: str, digest: str, *more: tuple[str, str]) -> HttpResponse:
        """Returns the response 201 for a blob or a manifest, and adds its digest to the audit record."""
        CALLER.get().add_audit_field("annotations", {"digest": digest})
        location = f"/v2/{self._repository}/{section}/{digest}"
        return HttpResponse(201, [("location", location), (_DIGEST_HEADER, digest), *more])

    async def _manifest(self) -> ImageRecord:
        name = self._repository
        item = self._item
        digest = check_digest(item) if ":" in item else await self._records.digest_of_tag(name, item)
        record = await self._records.find(key_of(MANIFESTS, name, digest)) if digest else None
        if record is None:
            raise RegistryApiError(
                404,
                "MANIFEST_UNKNOWN",
                f"the masters have no image {name}{'@' if ':' in item else ':'}{item}",
            )
        return record

    async def _get_manifest(self) -> HttpResponse:
        record = await self._manifest()
        data = await self._pieces.read(record)
        return HttpResponse(200, [("content-type", record.media_type), (_DIGEST_HEADER, record.digest)], data)

    async def _put_manifest(self) -> HttpResponse:
        disk = self._disk
        tag = "" if ":" in self._item else self._item
        if tag and not is_tag(tag):
            raise RegistryApiError(
                400, "MANIFEST_INVALID", "a tag is 1 to 128 letters, digits, '_', '.' and '-'"
            )
        data = await bodies.read(self._request, MANIFEST_BYTES_MAX + 1)
        digest = await disk.run(digest_of, data) if tag else check_digest(self._item)
        media_type = self._request.header("content-type").partition(";")[0].strip().lower()
        try:
            parsed = await disk.run(parse_manifest, data, media_type)
        except FormatError as error:
            raise RegistryApiError(
                413 if len(data) > MANIFEST_BYTES_MAX else 400, "MANIFEST_INVALID", str(error)
            ) from None
        subject = parsed.subject.digest if parsed.subject else ""
        record = ImageRecord(
            MANIFESTS,
            self._repository,
            name=digest,
            digest=digest,
            size=len(data),
            pushed=int(time.time()),
            media_type=parsed.media_type,
            subject=subject,
        )
        await disk.run(disk.write, data, digest)
        await self._pieces.replicate(record)
        # `add` fails if a blob or manifest that this manifest refers to is missing.
        required_records = parts_of(self._repository, parsed)
        await self._records.add(record, required_records, tag)
        return self._created("manifests", digest, *([("oci-subject", subject)] if subject else []))

    async def _delete_manifest(self) -> HttpResponse:
        record = await self._manifest()
        if is_digest(self._item):
            await self._records.remove(record)
        else:
            await self._records.untag(self._repository, self._item)
        return HttpResponse(202)

    async def _tags(self) -> HttpResponse:
        tags = [record_of(kv).name async for kv in self._records.scan(key_of(TAGS, self._repository))]
        return self._page("tags", tags, name=self._repository)

    async def _catalog(self) -> HttpResponse:
        names = {record_of(kv).repository async for kv in self._records.scan(key_of(TAGS))}
        return self._page("repositories", sorted(names))

    def _page(self, field: str, names: list[str], **more: str) -> HttpResponse:
        """Returns the page of sorted `names` that the parameters `n` and `last` select, as JSON."""
        count = self._query.get("n", str(_PAGE_MAX))
        last = self._query.get("last", "")
        if not re.fullmatch("[0-9]{1,18}", count):
            raise RegistryApiError(400, "UNSUPPORTED", "n has to be a number, 0 or more")
        rest = [each for each in names if each > last]
        page = rest[: min(int(count), _PAGE_MAX)]
        headers = [self._link(page[-1])] if 0 < len(page) < len(rest) else []
        return json_reply({**more, field: page}, *headers)

    def _link(self, last: str) -> tuple[str, str]:
        """Returns the Link header for the next page, which begins after the name or digest `last`."""
        return "link", f'<{self._path}?{urlencode({**self._query, "last": last}, safe="/:")}>; rel="next"'

    async def _referrers(self) -> HttpResponse:
        """Lists the manifests, such as signatures, whose OCI `subject` field has the digest in the path."""
        subject = check_digest(self._item)
        # A media type has no space, but often a plus that its client has not escaped.
        wanted = self._query.get("artifactType", "").replace(" ", "+")
        headers = [("oci-filters-applied", "artifactType")] if wanted else []
        listed: list[dict[str, Any]] = []
        prefix = key_of(MANIFESTS, self._repository)
        size = 0
        async for kv in self._records.scan(prefix, after=prefix + self._query.get("last", "").encode()):
            record = record_of(kv)
            if record.subject != subject:
                continue
            if size + record.size > MANIFEST_BYTES_MAX:
                headers.append(self._link(listed[-1]["digest"]))
                break
            parsed = await self._pieces.manifest(record)
            kind = parsed.artifact_type or (parsed.config.media_type if isinstance(parsed, Manifest) else "")
            if wanted in ("", kind):
                found = Descriptor(
                    record.media_type,
                    record.digest,
                    record.size,
                    annotations=parsed.annotations,
                    artifact_type=kind,
                )
                listed.append(found.document())
                size += record.size
        index = {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": listed}
        return json_reply(index, *headers, media_type=OCI_INDEX)

    async def _get_piece(self) -> HttpResponse | None:
        """Sends a file to another master. For a path without a digest, it sends only this master's name."""
        own_name = self._pieces.master
        if not self._item:
            return HttpResponse(200, [(MASTER_NAME_HEADER.lower(), own_name)])
        if (size := await self._disk.run(self._disk.size, self._item)) is None:
            raise RegistryApiError(404, "BLOB_UNKNOWN", f"master {own_name} lacks it")
        return await bodies.send(self._request, self._disk, self._item, size, headers=[])

    async def _put_piece(self) -> HttpResponse:
        disk = self._disk
        digest = check_digest(self._item)
        draft = await disk.run(disk.draft)
        try:
            await bodies.receive(self._request, disk, draft)
            await disk.run(disk.commit, draft, digest)
        finally:
            await disk.run(draft.discard)
        return HttpResponse(201)


# Maps a section of the API and an HTTP method to the RBAC verb that the caller needs, and to the handler.
_ROUTES: Final[
    dict[tuple[str, str], tuple[str, Callable[[RegistryRequest], Awaitable[HttpResponse | None]]]]
] = {
    ("", "GET"): ("", RegistryRequest._version),
    ("_catalog", "GET"): ("list", RegistryRequest._catalog),
    ("_pieces", "GET"): ("get", RegistryRequest._get_piece),
    ("_pieces", "PUT"): ("create", RegistryRequest._put_piece),
    ("blobs", "GET"): ("get", RegistryRequest._get_blob),
    ("blobs", "DELETE"): ("delete", RegistryRequest._delete_blob),
    ("blobs/uploads", "POST"): ("create", RegistryRequest._begin_upload),
    ("blobs/uploads", "PATCH"): ("create", RegistryRequest._continue_upload),
    ("blobs/uploads", "PUT"): ("create", RegistryRequest._finish_upload),
    ("blobs/uploads", "GET"): ("create", RegistryRequest._get_upload),
    ("blobs/uploads", "DELETE"): ("create", RegistryRequest._cancel_upload),
    ("manifests", "GET"): ("get", RegistryRequest._get_manifest),
    ("manifests", "PUT"): ("create", RegistryRequest._put_manifest),
    ("manifests", "DELETE"): ("delete", RegistryRequest._delete_manifest),
    ("tags", "GET"): ("get", RegistryRequest._tags),
    ("referrers", "GET"): ("get", RegistryRequest._referrers),
}


def _split(path: str) -> tuple[str, str, str]:
    """Splits a URL path into the repository, the section of the API, and the tag, digest or upload id."""
    if path in ("/v2", "/v2/", "/v2/_catalog"):
        return "", path[len("/v2/") :], ""
    if path.startswith("/v2/_pieces/"):
        return "", "_pieces", path.removeprefix("/v2/_pieces/")
    found = _PATH.fullmatch(path)
    if found is None or not path.isascii() or (found[2] == "tags" and found[3] != "list"):
        raise RegistryApiError(404, "UNSUPPORTED", "the registry has no such path")
    if not is_repository(found[1]):
        raise RegistryApiError(
            400, "NAME_INVALID", "a repository is lowercase letters and digits, with '/', '.', '_' or '-'"
        )
    return found[1], found[2], found[3]
