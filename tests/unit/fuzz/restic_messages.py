"""The fuzz target for a node's requests to its restic repository, for references to it, and for --at."""

from contextlib import suppress

from orchestra.base.errors import BadRequest, OrchestraError, UsageError
from orchestra.cli.verbs.stored_backups import parse_moment
from orchestra.master.backups.restic.layout import SnapshotReference, decode_reference, encode_reference
from orchestra.master.backups.restic.repository import take_request
from orchestra.pb.restic_v1_pb2 import RestRequest

_REQUEST = RestRequest(
    method="GET", path="/data/" + "0" * 64, offset=1, length=2, body=b"x"
).SerializeToString()
SEEDS = [
    len(_REQUEST).to_bytes(4) + _REQUEST,
    encode_reference(SnapshotReference("orchestra-aaaaaaaaaaaa-restic/volumes/shop/data", "0" * 64, 7)),
    b"2026-03-01T02:30:00Z",
    b"2026-03-01",
    b"1h30m",
]


def restic_messages(data):
    received = bytearray(data)
    with suppress(BadRequest):
        is_complete = take_request(received) is not None
        assert is_complete == (len(received) < len(data))
    with suppress(OrchestraError):
        assert not {"", ".", ".."} & set(decode_reference(data).repository.split("/"))
    with suppress(UsageError):
        parse_moment(data.decode(errors="replace"), now=2e9)
