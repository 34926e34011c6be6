"""Watch streams: order, fragments, progress notifications, and clients that do not read."""

import asyncio
import random
from collections.abc import AsyncIterator

import grpc.aio
import pytest

from orchestra.features.etcd_api.encoding import RESPONSE_BYTES, EventEncoder
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.server import EtcdServer
from orchestra.features.etcd_api.watch import WatchService
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.pb import etcd_rpc_pb2_grpc as rpc
from orchestra.store.kv.watch_hub import BATCH_EVENTS
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from tests.unit.features.etcd_api.single_member import SingleMember
from tests.waiting import DEADLINE_SECONDS

PROGRESS_SECONDS = 0.05
BIG = bytes(1024 * 1024)


@pytest.fixture
def member() -> SingleMember:
    return SingleMember()


@pytest.fixture
async def stub(member: SingleMember) -> AsyncIterator[rpc.WatchStub]:
    server = EtcdServer(member, progress_seconds=PROGRESS_SECONDS)
    port = await server.start("127.0.0.1:0")
    options = [("grpc.max_receive_message_length", -1)]
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=options) as channel:
        yield rpc.WatchStub(channel)
    await server.stop(0)


def create(**fields: object) -> pb.WatchRequest:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields))  # type: ignore[arg-type]


async def put(member: SingleMember, key: bytes, value: bytes = b"1") -> int:
    return (await member.store.txn(Txn((), (Put(key, value),)))).revision


async def test_each_watch_of_a_stream_gets_its_events(stub: rpc.WatchStub, member: SingleMember) -> None:
    stream = stub.Watch()
    for id, key in ((1, b"a"), (2, b"b"), (3, b"a")):
        await stream.write(create(key=key, watch_id=id))
        assert (await stream.read()).watch_id == id
    await put(member, b"a")
    assert sorted([(await stream.read()).watch_id for _ in range(2)]) == [1, 3]
    await put(member, b"b")
    response = await stream.read()
    assert (response.watch_id, response.header.revision) == (2, 3)
    stream.cancel()


async def test_a_long_history_is_sent_in_order(stub: rpc.WatchStub, member: SingleMember) -> None:
    for number in range(3000):
        await put(member, b"key/%d" % (number % 7), b"%d" % number)
    stream = stub.Watch()
    await stream.write(create(key=b"key/", range_end=b"key0", start_revision=1))
    found: list[bytes] = []
    async for response in stream:
        found += [event.kv.value for event in response.events]
        if len(found) >= 3000:
            break
    assert found == [b"%d" % number for number in range(3000)]
    stream.cancel()


async def test_a_large_revision_is_split_only_with_fragment(
    stub: rpc.WatchStub, member: SingleMember
) -> None:
    # Puts of one transaction. It is larger than etcd's request limit, so it goes to the store directly.
    machine = member.store.machine
    machine.apply(machine.applied_index + 1, Txn((), [Put(b"big/%d" % at, BIG) for at in range(4)]))
    member.store.applied()
    stream = stub.Watch()
    await stream.write(create(key=b"big/", range_end=b"big0", start_revision=1, fragment=True))
    assert (await stream.read()).created
    fragments = [await stream.read() for _ in range(4)]
    assert [len(each.events) for each in fragments] == [1, 1, 1, 1]
    assert [each.fragment for each in fragments] == [True, True, True, False]
    await stream.write(create(key=b"big/", range_end=b"big0", start_revision=1))
    assert (await stream.read()).created
    whole = await stream.read()
    assert (len(whole.events), whole.fragment) == (4, False)
    stream.cancel()


async def test_a_response_has_a_bounded_size(stub: rpc.WatchStub, member: SingleMember) -> None:
    for at in range(6):
        await put(member, b"big", BIG)
        await put(member, b"small/%d" % at)
    stream = stub.Watch()
    await stream.write(create(key=b"\0", range_end=b"\0", start_revision=1))
    assert (await stream.read()).created
    seen: list[int] = []
    while len(seen) < 12:
        response = await stream.read()
        assert response.ByteSize() <= RESPONSE_BYTES + len(BIG) + 1024
        seen += [event.kv.mod_revision for event in response.events]
        assert response.header.revision >= seen[-1]
    assert seen == sorted(seen) == list(range(2, 14))
    stream.cancel()


async def test_progress_is_sent_on_request_and_periodically(
    stub: rpc.WatchStub, member: SingleMember
) -> None:
    stream = stub.Watch()
    await stream.write(create(key=b"a", start_revision=1))
    assert (await stream.read()).created
    for _ in range(5):
        await put(member, b"other")
    await stream.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    progress = await stream.read()
    assert (progress.watch_id, progress.header.revision, len(progress.events)) == (-1, 6, 0)
    await stream.write(create(key=b"b", progress_notify=True, watch_id=8))
    assert (await stream.read()).created
    progress = await stream.read()
    assert (progress.watch_id, progress.header.revision, len(progress.events)) == (8, 6, 0)
    stream.cancel()


async def test_progress_waits_for_watches_that_catch_up(stub: rpc.WatchStub, member: SingleMember) -> None:
    for number in range(2500):
        await put(member, b"a", b"%d" % number)
    stream = stub.Watch()
    await stream.write(create(key=b"a", start_revision=1))
    await stream.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    events = 0
    async for response in stream:
        if response.watch_id == -1:
            break
        events += len(response.events)
    assert events == 2500
    stream.cancel()


async def test_a_progress_request_without_watches_is_ignored(
    stub: rpc.WatchStub, member: SingleMember
) -> None:
    stream = stub.Watch()
    await stream.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    await stream.write(create(key=b"a"))
    assert (await stream.read()).created
    stream.cancel()


async def test_a_watch_from_a_negative_revision(stub: rpc.WatchStub, member: SingleMember) -> None:
    await put(member, b"a")
    stream = stub.Watch()
    await stream.write(create(key=b"a", start_revision=-1))
    assert (await stream.read()).created
    await stream.write(create(key=b"a", start_revision=-2))
    assert (await stream.read()).created
    gone = await stream.read()
    assert (gone.canceled, gone.compact_revision) == (True, -1)
    revision = await put(member, b"a")
    (event,) = (await stream.read()).events
    assert event.kv.mod_revision == revision
    await member.store.compact(revision)
    await stream.write(create(key=b"a", start_revision=-1))
    assert (await stream.read()).created
    gone = await stream.read()
    assert (gone.canceled, gone.compact_revision) == (True, revision)
    stream.cancel()


async def test_a_client_that_does_not_read_uses_no_memory(stub: rpc.WatchStub, member: SingleMember) -> None:
    stream = stub.Watch()
    await stream.write(create(key=b"a"))
    assert (await stream.read()).created
    for number in range(2000):
        await put(member, b"a", b"%06d" % number + bytes(4096))
        if number % 50 == 0:
            await asyncio.sleep(0)
    hub = member.store._watches
    (watch,) = hub._all_watches()
    assert not hasattr(watch, "__dict__")
    found = 0
    while found < 2000:
        found += len((await stream.read()).events)
    assert found == 2000
    stream.cancel()


async def test_a_failed_store_ends_the_stream(stub: rpc.WatchStub, member: SingleMember) -> None:
    stream = stub.Watch()
    await stream.write(create(key=b"a"))
    assert (await stream.read()).created
    await member.store.close()
    assert await stream.code() == grpc.StatusCode.UNAVAILABLE


async def test_an_event_is_encoded_once(member: SingleMember) -> None:
    await put(member, b"a", b"1")
    await put(member, b"a", b"2")
    events, _ = member.store.machine.events_since(1, b"a")
    encoder = EventEncoder()
    assert encoder.encoded(events[1], False) is encoder.encoded(events[1], False)
    assert encoder.encoded(events[1], True) is encoder.encoded(events[1], True)
    plain, with_prev = (
        pb.WatchResponse.FromString(encoder.encoded(events[1], prev)).events[0] for prev in (False, True)
    )
    assert (plain.kv.value, plain.HasField("prev_kv")) == (b"2", False)
    assert with_prev.prev_kv.value == b"1"


async def test_the_encoders_cache_is_bounded(member: SingleMember) -> None:
    for _ in range(20):
        await put(member, b"a", BIG)
    events, _ = member.store.machine.events_since(1, b"a")
    encoder = EventEncoder()
    for event in events:
        encoder.encoded(event, False)
    assert len(encoder._without_prev) <= 4


class OneClient:
    """A client with one watch that reads all responses. turns: the event loop's turn at each response."""

    def __init__(self, request: pb.WatchRequest) -> None:
        self.requests = [request]
        self.turns = 0
        self.came: list[tuple[int, pb.WatchResponse]] = []
        self.enough = asyncio.Event()

    async def read(self) -> object:
        if self.requests:
            return self.requests.pop()
        return await asyncio.get_running_loop().create_future()

    async def write(self, encoded: bytes) -> None:
        response = pb.WatchResponse.FromString(encoded)
        self.came.append((self.turns, response))
        if response.events:
            self.enough.set()

    async def count(self) -> None:
        while True:
            self.turns += 1
            await asyncio.sleep(0)


async def test_skipping_a_long_history_does_not_block_other_tasks(member: SingleMember) -> None:
    batches = 6
    for number in range(batches * BATCH_EVENTS):
        await put(member, b"k%d" % (number % 3))
    await member.store.txn(Txn((), (DeleteRange(b"k0"),)))
    wanted = pb.WatchCreateRequest(
        key=b"k", range_end=b"l", start_revision=1, filters=[pb.WatchCreateRequest.NOPUT]
    )
    client = OneClient(pb.WatchRequest(create_request=wanted))
    service = WatchService(member, HeaderFactory(member), rng=random.Random(1))
    tasks = [
        asyncio.ensure_future(client.count()),
        asyncio.ensure_future(service.watch(None, client)),  # type: ignore[arg-type]
    ]
    async with asyncio.timeout(DEADLINE_SECONDS):
        await client.enough.wait()
    (created, _), (told, response) = client.came
    assert [event.kv.key for event in response.events] == [b"k0"]
    assert told - created >= batches
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


class PausedClient(OneClient):
    """A client that reads no response until `resume` is set."""

    def __init__(self, request: pb.WatchRequest) -> None:
        super().__init__(request)
        self.resume = asyncio.Event()

    async def write(self, encoded: bytes) -> None:
        await self.resume.wait()
        await super().write(encoded)


async def test_a_progress_notification_does_not_overtake_events(member: SingleMember) -> None:
    wanted = pb.WatchCreateRequest(key=b"k", progress_notify=True, filters=[pb.WatchCreateRequest.NOPUT])
    client = PausedClient(pb.WatchRequest(create_request=wanted))
    service = WatchService(member, HeaderFactory(member), progress_seconds=0.001, rng=random.Random(1))
    serving = asyncio.ensure_future(service.watch(None, client))  # type: ignore[arg-type]
    # A notification becomes due. Then more than a batch of filtered events precedes a wanted one.
    await asyncio.sleep(PROGRESS_SECONDS)
    for _ in range(2 * BATCH_EVENTS):
        await put(member, b"k")
    deleted = await member.store.txn(Txn((), (DeleteRange(b"k"),)))
    client.resume.set()
    async with asyncio.timeout(DEADLINE_SECONDS):
        await client.enough.wait()
    serving.cancel()
    await asyncio.wait((serving,))
    first = next(response for _, response in client.came if response.header.revision >= deleted.revision)
    assert first.events
