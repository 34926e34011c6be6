"""Each request to a bucket outlasts each passing fault."""

import random
import socket

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.s3.bucket import PART_BYTES
from tests.integration.access.secure_master import typed
from tests.integration.features.backups.bad_line import RANDOM_FAULTS, bad_line
from tests.variants import exhaustive_except

MIB = 1 << 20
DATA = random.Random(1).randbytes(2 * PART_BYTES + 1)


@pytest.fixture
async def line(bucket):
    async with bad_line(bucket) as line:
        yield line


def once_for_each_request(fault, methods=("GET", "HEAD", "PUT", "POST", "DELETE")):
    seen = set()

    def fault_for(request):
        key = request.method, request.raw_path
        is_first = key not in seen
        seen.add(key)
        return fault if is_first and request.method in methods else None

    return fault_for


@pytest.mark.parametrize("fault", exhaustive_except(["lost", "timeout"], RANDOM_FAULTS))
async def test_each_operation_is_repeated(line, fault, tmp_path):
    (tmp_path / "file").write_bytes(DATA)
    line.fault_for = once_for_each_request(fault)
    async with open_destination(line.where.location) as place:
        assert await place.put("large", tmp_path / "file")
        assert await place.write("small", b"0123456789")
        assert await place.read("small", 2, 6) == b"234567"
        assert await place.read("missing") is None
        assert await place.size("missing") is None
        await place.get("large", tmp_path / "back")
        await place.delete("small")
        assert await place.sizes() == {"large": len(DATA)}
    assert (tmp_path / "back").read_bytes() == DATA
    assert len(line.faults) >= 11


async def test_an_error_in_the_body_of_a_success_is_one(line, tmp_path):
    (tmp_path / "file").write_bytes(DATA)
    line.fault_for = once_for_each_request("error in 200", ("PUT", "POST"))
    async with open_destination(line.where.location) as place:
        await place.put("large", tmp_path / "file")
        assert await place.read("large") == DATA


async def test_an_older_object_of_the_same_size_is_not_taken_for_the_new_one(line, tmp_path):
    """A change of the password rewrites each backup's file, and keeps its size."""
    (tmp_path / "file").write_bytes(DATA)
    async with open_destination(line.where.location) as place:
        await place.write("large", bytes(len(DATA)))
        line.fault_for = once_for_each_request("internal", ("POST",))
        await place.put("large", tmp_path / "file")
        assert await place.read("large", 0, 100) == DATA[:100]


async def test_nothing_that_has_arrived_is_sent_again(line):
    line.where.location.line.is_proven = True
    async with open_destination(line.where.location) as place:
        line.fault_for = once_for_each_request("lost", ("PUT",))
        await place.write("file", DATA[: 4 * MIB])
        cuts = iter(["cut"] * 3)
        line.fault_for = lambda _: next(cuts, None)
        assert await place.read("file", 5) == DATA[5 : 4 * MIB]
        # A connection that is reset loses what its buffers hold.
        assert line.transferred < 10 * MIB
        before = line.transferred
        line.plan_outage(0, seconds=1)
        await place.size("file")
        await place.write("other", DATA[: 4 * MIB])
        assert line.transferred - before < 9 * MIB


@pytest.mark.parametrize("fault", exhaustive_except(["deaf"], ["deaf", "stall"]))
async def test_a_stalled_transfer_is_broken_off(line, fault):
    line.where.location.line.stall_seconds = 0.2
    line.where.location.line.is_proven = True
    line.fault_for = once_for_each_request(fault, ("PUT",) if fault == "deaf" else ("GET",))
    async with open_destination(line.where.location) as place:
        await place.write("file", DATA)
        assert await place.read("file") == DATA
    assert line.faults == [fault]


async def test_a_lasting_error_is_not_repeated(line):
    line.fault_for = lambda _: "denied"
    async with open_destination(line.where.location) as place:
        with pytest.raises(OrchestraError, match="AccessDenied"):
            await place.write("file", b"x")
    assert line.faults == ["denied"]


@pytest.mark.exhaustive
async def test_a_mistyped_address_is_not_waited_for(bucket):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        endpoint = f"--s3-endpoint=http://127.0.0.1:{unused.getsockname()[1]}"
        code, _, err = await typed(f"snapshot list {bucket.words} {endpoint}")
    assert (code, "cannot list" in err, "waiting" in err) == (1, True, False), err
