"""Reads and writes the encrypted files of a restic repository. Everything raises OrchestraError."""

import functools
import json
import struct
import sys
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import Final, Literal, NotRequired, TypedDict

from orchestra.base.errors import OrchestraError
from orchestra.base.restic.keys import OVERHEAD_BYTES, Key, Password, file_name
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

BlobType = Literal["data", "tree"]


class _Blob(TypedDict):
    """A blob's entry in an index file."""

    id: str
    type: BlobType
    offset: int
    length: int
    uncompressed_length: NotRequired[int]


class Packs:
    """The blobs of one repository. `cache` is restic's cache folder, which saves downloads."""

    def __init__(self, send: Callable[[RestRequest], RestResponse], password: str, cache: Path) -> None:
        self._send = send
        key_files = (self._request("GET", f"/keys/{name}") for name in self._list("keys"))
        key = Password(password).open(key_files)
        if key is None:
            raise OrchestraError("the password does not open the restic repository")
        self._key: Key = key
        config = json.loads(self.decode(self._request("GET", "/config")))
        if config["version"] not in (1, 2):
            raise OrchestraError(f"the restic repository has the unknown format {config['version']}")
        self._compresses = config["version"] == 2
        self._cache = cache / config["id"]
        self._read_pack = functools.lru_cache(4)(functools.partial(self.read_file, "data"))
        # The pack and the place of each directory, by its ID.
        self._trees: dict[str, tuple[str, _Blob]] = {}
        # The plain size of each chunk, by its ID. The small ones of the index are left out, to save memory.
        self.chunk_sizes: dict[str, int] = {}
        for name in self._list("index"):
            self._load_index(name)
        # The pack that is being filled, and the packs that are in no index file yet.
        self._pack = bytearray()
        self._blobs: list[_Blob] = []
        self._unindexed: dict[str, list[_Blob]] = {}

    def _list(self, folder: str) -> list[str]:
        return [each["name"] for each in json.loads(self._request("GET", f"/{folder}/"))]

    def _load_index(self, name: str) -> None:
        for pack in json.loads(self.decode(self.read_file("index", name)))["packs"] or ():
            for blob in pack["blobs"]:
                size = blob.get("uncompressed_length") or blob["length"] - OVERHEAD_BYTES
                if blob["type"] == "tree":
                    self._trees[blob["id"]] = pack["id"], blob
                elif size >= CHUNK_BYTES_MIN:
                    self.chunk_sizes[blob["id"]] = size

    def _request(self, method: str, path: str, body: bytes = b"") -> bytes:
        response = self._send(RestRequest(method=method, path=path, body=body))
        if response.status != HTTPStatus.OK:
            raise OrchestraError(f"the restic repository answers {response.status} to {method} {path}")
        return response.body

    def read_file(self, folder: str, name: str) -> bytes:
        cached = self._cache / folder / name[:2] / name
        content = cached.read_bytes() if cached.exists() else b""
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

    def write_json(self, folder: str, value: object) -> None:
        self._write_file(folder, self._key.encrypt(json.dumps(value).encode()))

    def read_tree(self, blob_id: str) -> bytes:
        if blob_id not in self._trees:
            raise OrchestraError(f"the restic repository lacks the tree {blob_id[:8]}")
        pack, blob = self._trees[blob_id]
        plain = self._key.decrypt(self._read_pack(pack)[blob["offset"] : blob["offset"] + blob["length"]])
        return zstd.decompress(plain) if blob.get("uncompressed_length") else plain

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


def _header_entry(blob: _Blob) -> bytes:
    code = 1 if blob["type"] == "tree" else 0
    blob_id = bytes.fromhex(blob["id"])
    if "uncompressed_length" in blob:
        return struct.pack("<BII", code | 2, blob["length"], blob["uncompressed_length"]) + blob_id
    return struct.pack("<BI", code, blob["length"]) + blob_id
