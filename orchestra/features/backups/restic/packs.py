"""Reads and writes the encrypted files of a restic repository. Everything raises OrchestraError."""

import contextlib
import functools
import itertools
import json
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final, Literal, NotRequired, TypedDict

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic.keys import OVERHEAD_BYTES, Key, Password, file_name
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

# Only the last chunk of a file is smaller. restic makes holes of chunks that are this many zeros.
CHUNK_BYTES_MIN: Final = 512 << 10
_PACK_BYTES: Final = 4 << 20
# restic's own limit for an index file is higher.
_INDEX_BLOBS_MAX: Final = 20_000
_COMPRESSED_JSON: Final = b"\2"

# A chunk's pack, its offset and length there, and whether it is compressed. Packed, to save memory.
_PLACE: Final = struct.Struct(">32sII?")

Send = Callable[[RestRequest], RestResponse]
BlobType = Literal["data", "tree"]


class _Blob(TypedDict):
    """A blob's entry in an index file."""

    id: str
    type: BlobType
    offset: int
    length: int
    uncompressed_length: NotRequired[int]


def open_key(send: Send, password: str) -> Key:
    """Returns the repository's master key."""
    key = Password(password).open(_request(send, "GET", f"/keys/{name}") for name in _list(send, "keys"))
    if key is None:
        raise OrchestraError("the password does not open the restic repository")
    return key


def _request(
    send: Send, method: str, path: str, body: bytes = b"", offset: int = 0, length: int = 0
) -> bytes:
    response = send(RestRequest(method=method, path=path, body=body, offset=offset, length=length))
    if response.status not in (HTTPStatus.OK, HTTPStatus.PARTIAL_CONTENT):
        raise OrchestraError(f"the restic repository answers {response.status} to {method} {path}")
    return response.body


def _list(send: Send, folder: str) -> list[str]:
    return [each["name"] for each in json.loads(_request(send, "GET", f"/{folder}/"))]


@contextlib.contextmanager
def _parsing(what: str) -> Iterator[None]:
    """A file's MAC proves only that somebody with the key has written it, such as a faulty node."""
    try:
        yield
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, struct.error, zstd.ZstdError):
        raise OrchestraError(f"{what} of the restic repository is malformed") from None


class Packs:
    """The blobs of one repository. `cache` is restic's cache folder, which saves downloads.

    `read_chunks` needs `reads_chunks`, which takes 200 bytes of memory for each chunk in the repository.
    """

    def __init__(self, send: Send, key: Key, cache: Path | None, *, reads_chunks: bool = False) -> None:
        self._request = functools.partial(_request, send)
        self.names_in = functools.partial(_list, send)
        self._key = key
        self._reads_chunks = reads_chunks
        self._places: dict[bytes, bytes] = {}
        stored_config = self._request("GET", "/config")
        with _parsing("the file config"):
            config = json.loads(self.decode(stored_config))
            if config["version"] not in (1, 2):
                raise OrchestraError(f"the restic repository has the unknown format {config['version']}")
            self._compresses = config["version"] == 2
            self._cache = cache and cache / config["id"]
        self._read_pack = functools.lru_cache(4)(functools.partial(self.read_file, "data"))
        # The pack and the place of each directory, by its ID.
        self._trees: dict[str, tuple[str, _Blob]] = {}
        # The plain size of each chunk, by its ID. The small ones of the index are left out, to save memory.
        self.chunk_sizes: dict[str, int] = {}
        for name in self.names_in("index"):
            index = self.read_json("index", name)
            with _parsing(f"the file index/{name[:8]}"):
                self._load_index(index)
        # The pack that is being filled, and the packs that are in no index file yet.
        self._pack = bytearray()
        self._blobs: list[_Blob] = []
        self._unindexed: dict[str, list[_Blob]] = {}

    def _load_index(self, index: Any) -> None:
        for pack in index["packs"] or ():
            pack_id = bytes.fromhex(pack["id"])
            for blob in pack["blobs"]:
                size = blob.get("uncompressed_length") or blob["length"] - OVERHEAD_BYTES
                place = _PLACE.pack(pack_id, blob["offset"], blob["length"], _is_compressed(blob))
                if blob["type"] == "tree":
                    self._trees[blob["id"]] = pack["id"], blob
                    continue
                if size >= CHUNK_BYTES_MIN:
                    self.chunk_sizes[blob["id"]] = size
                if self._reads_chunks:
                    self._places[bytes.fromhex(blob["id"])] = place

    def read_file(self, folder: str, name: str) -> bytes:
        cached = self._cache and self._cache / folder / name[:2] / name
        content = cached.read_bytes() if cached and cached.exists() else b""
        is_intact = file_name(content) == name
        return content if is_intact else self._request("GET", f"/{folder}/{name}")

    def _write_file(self, folder: str, content: bytes) -> str:
        name = file_name(content)
        self._request("POST", f"/{folder}/{name}", content)
        return name

    def decode(self, content: bytes) -> bytes:
        """Returns the JSON in a file other than a pack."""
        plain = self._key.decrypt(content)
        return zstd.decompress(plain[1:]) if plain.startswith(_COMPRESSED_JSON) else plain

    def read_json(self, folder: str, name: str) -> Any:
        """Reads an index or a snapshot. Its MAC alone would accept any other file of the repository."""
        content = self.read_file(folder, name)
        if file_name(content) != name:
            raise OrchestraError(f"the file {folder}/{name[:8]} of the restic repository is damaged")
        with _parsing(f"the file {folder}/{name[:8]}"):
            return json.loads(self.decode(content))

    def write_json(self, folder: str, value: object) -> None:
        self._write_file(folder, self._key.encrypt(json.dumps(value).encode()))

    def read_tree(self, blob_id: str) -> bytes:
        if blob_id not in self._trees:
            raise OrchestraError(f"the restic repository lacks the tree {blob_id[:8]}")
        pack, blob = self._trees[blob_id]
        sealed = self._read_pack(pack)[blob["offset"] : blob["offset"] + blob["length"]]
        return self._open_blob(blob_id, sealed, is_compressed=_is_compressed(blob))

    def read_chunks(self, blob_ids: Iterable[str]) -> Iterator[bytes]:
        """Yields the content of data blobs. A repeated one, as in a hole, is fetched only once."""
        for blob_id, repeats in itertools.groupby(blob_ids):
            place = self._places.get(bytes.fromhex(blob_id))
            if place is None:
                raise OrchestraError(f"the restic repository lacks the chunk {blob_id[:8]}")
            pack, offset, length, is_compressed = _PLACE.unpack(place)
            sealed = self._request("GET", f"/data/{pack.hex()}", offset=offset, length=length)
            plain = self._open_blob(blob_id, sealed, is_compressed=is_compressed)
            yield from (plain for _ in repeats)

    def _open_blob(self, blob_id: str, sealed: bytes, *, is_compressed: bool) -> bytes:
        plain = self._key.decrypt(sealed)
        if is_compressed:
            with _parsing(f"the blob {blob_id[:8]}"):
                plain = zstd.decompress(plain)
        if file_name(plain) != blob_id:
            raise OrchestraError(f"the blob {blob_id[:8]} of the restic repository is damaged")
        return plain

    def add(self, blob_type: BlobType, plain: bytes) -> str:
        """Adds a blob, and returns its ID. It is in the repository after the next `flush`."""
        blob_id = file_name(plain)
        if blob_id in (self._trees if blob_type == "tree" else self.chunk_sizes):
            return blob_id
        is_full = len(self._pack) >= _PACK_BYTES or len(self._blobs) >= _INDEX_BLOBS_MAX
        if is_full or (self._blobs and self._blobs[0]["type"] != blob_type):
            self._write_pack()
            if sum(map(len, self._unindexed.values())) >= _INDEX_BLOBS_MAX:
                self.flush()
        sealed = self._key.encrypt(zstd.compress(plain) if self._compresses else plain)
        blob = _Blob(id=blob_id, type=blob_type, offset=len(self._pack), length=len(sealed))
        if self._compresses:
            blob["uncompressed_length"] = len(plain)
        self._blobs.append(blob)
        self._pack += sealed
        if blob_type == "data":
            self.chunk_sizes[blob_id] = len(plain)
        return blob_id

    def flush(self) -> None:
        """Writes the last pack, and the index of the new packs."""
        if self._blobs:
            self._write_pack()
        if self._unindexed:
            packs = [{"id": name, "blobs": blobs} for name, blobs in self._unindexed.items()]
            self.write_json("index", {"packs": packs})
            self._unindexed = {}

    def _write_pack(self) -> None:
        header = self._key.encrypt(b"".join(map(_header_entry, self._blobs)))
        name = self._write_file("data", b"".join((self._pack, header, struct.pack("<I", len(header)))))
        self._unindexed[name] = self._blobs
        self._pack = bytearray()
        self._blobs = []


def _is_compressed(blob: _Blob) -> bool:
    return bool(blob.get("uncompressed_length"))


def _header_entry(blob: _Blob) -> bytes:
    code = 1 if blob["type"] == "tree" else 0
    blob_id = bytes.fromhex(blob["id"])
    if "uncompressed_length" in blob:
        return struct.pack("<BII", code | 2, blob["length"], blob["uncompressed_length"]) + blob_id
    return struct.pack("<BI", code, blob["length"]) + blob_id
