"""The fuzz target for a node's requests to its restic repository, for references to it, key files and --at."""

import zlib
from contextlib import suppress

from orchestra.base.errors import BadRequest, OrchestraError, UsageError
from orchestra.features.backups.commands.stored_backups import parse_moment
from orchestra.features.backups.control.backup_file.stored_file import decode_summary
from orchestra.features.backups.control.parts.image_layout import SavedImages, decode_saved_images
from orchestra.features.backups.control.parts.store_layout import decode_thin_file
from orchestra.features.backups.control.restic.layout import (
    SnapshotReference,
    decode_reference,
    encode_reference,
)
from orchestra.features.backups.control.restic.repository import take_request
from orchestra.features.backups.restic.keys import Password
from orchestra.pb.restic_v1_pb2 import RestRequest

_REQUEST = RestRequest(
    method="GET", path="/data/" + "0" * 64, offset=1, length=2, body=b"x"
).SerializeToString()
SEEDS = [
    len(_REQUEST).to_bytes(4) + _REQUEST,
    encode_reference(SnapshotReference("orchestra-aaaaaaaaaaaa-restic/volumes/shop/data", "0" * 64, 7)),
    b"2026-03-01T02:30:00Z",
    b'{"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": "AAAA", "data": "AAAA"}',
    b"2026-03-01",
    SavedImages("a" * 12, bytes(32), {"sha256:" + "0" * 64: 7}).encode(),
    b"1h30m",
    b'{"parts": "aaaaaaaaaaaa 000000000000000000000000", "key": "00", "gaps": [[1, 2]]}\nrest',
    b'{"images": [1, 1, 9], "volumes": [0, 1, 0], "problems": ["a"], "store": {"revision": 1, "keys": 1, '
    b'"bytes": 1, "index": 1, "term": 1, "hash": "a", "cluster_id": "b", "member_id": "c"}}',
]


def restic_messages(data):
    received = bytearray(data)
    with suppress(BadRequest):
        is_complete = take_request(received) is not None
        assert is_complete == (len(received) < len(data))
    with suppress(OrchestraError):
        assert not {"", ".", ".."} & set(decode_reference(data).repository.split("/"))
    with suppress(OrchestraError):
        decode_summary(data)
    with suppress(OrchestraError):
        images = decode_saved_images(data)
        assert "/" not in images.folder
        assert decode_saved_images(images.encode()) == images
    with suppress(OrchestraError):
        thin = decode_thin_file(zlib.compress(data))
        assert "/" not in thin.parts.encode()
        assert decode_thin_file(thin.encode()) == thin
    assert Password("a").open([data]) is None
    with suppress(UsageError):
        parse_moment(data.decode(errors="replace"), now=2e9)
