"""The store's etcd API: one client against Orchestra, etcd and a bare echo server."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from statistics import median
from typing import TYPE_CHECKING

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.rpc.services import stub
from orchestra.pb import etcd_rpc_pb2 as rpc
from scripts.benchmarks import stores
from scripts.benchmarks.figures import Figure, percentile
from scripts.benchmarks.stores import Running

if TYPE_CHECKING:
    from orchestra.pb.etcd_rpc_pb2_grpc import KVAsyncStub, WatchAsyncStub

CLIENTS = 64
VALUE = b"x" * 256
# The stores take turns in many short rounds, so that other load on the machine affects all of them.
SECONDS = 1.0
ROUNDS = 9
TXN_PUTS = 100
RANGE_KEYS = 100
WATCHES = 1000
FANOUT_WRITES = 60
FANOUT_ROUNDS = 3
WATCHED_PUTS = 1000
KILLS = 20
WRITE_EVERY_SECONDS = 0.05
CALL_SECONDS = 10.0

_KV = rpc.DESCRIPTOR.services_by_name["KV"]
Work = Callable[[int, int], Awaitable[object]]


async def rate(work: Work, clients: int = CLIENTS, seconds: float = SECONDS) -> float:
    """Calls per second of concurrent clients. Each client makes one call at a time."""
    done = 0
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds

    async def client(number: int) -> None:
        nonlocal done
        calls = 0
        while loop.time() < end:
            await work(number, calls)
            calls += 1
        done += calls

    began = loop.time()
    await asyncio.gather(*(client(number) for number in range(clients)))
    return done / (loop.time() - began)


@contextlib.asynccontextmanager
async def _kv(running: Running) -> AsyncIterator["KVAsyncStub"]:
    """The leader's KV service, on a new channel."""
    address = running.addresses[await running.leader()]
    async with open_channel(address) as channel:
        yield stub(channel, _KV)


def puts(call: "Callable[..., Awaitable[object]]") -> Work:
    """A put. call: the Put method of a store, or the echo method."""

    async def put(client: int, number: int) -> None:
        await call(
            rpc.PutRequest(key=b"bench/%d/%d" % (client, number % 100), value=VALUE), timeout=CALL_SECONDS
        )

    return put


def _txn(kv: "KVAsyncStub") -> Work:
    async def txn(client: int, call: int) -> None:
        request = rpc.TxnRequest()
        for number in range(TXN_PUTS):
            put = request.success.add().request_put
            put.key = b"txn/%d/%d" % (client, number)
            put.value = VALUE
        await kv.Txn(request, timeout=CALL_SECONDS)

    return txn


def _range(kv: "KVAsyncStub") -> Work:
    async def read(client: int, call: int) -> None:
        request = rpc.RangeRequest(key=b"range/", range_end=b"range0", limit=RANGE_KEYS)
        await kv.Range(request, timeout=CALL_SECONDS)

    return read


def ratio(ours: list[float], theirs: list[float]) -> float:
    """The median of the rounds' ratios."""
    return round(median(a / b for a, b in zip(ours, theirs, strict=True)), 3)


async def store_put_per_s() -> list[Figure]:
    """Single puts to one member and to three, beside etcd with as many members and the echo server."""
    return [await _puts_per_s(members) for members in (1, 3)]


async def _puts_per_s(members: int) -> Figure:
    async with contextlib.AsyncExitStack() as stack:
        bare = await stack.enter_async_context(stores.bare_server("echo_server"))
        echo = await stack.enter_async_context(open_channel(bare.addresses[0]))
        call = echo.unary_unary(
            "/bench.Echo/Echo", rpc.PutRequest.SerializeToString, rpc.PutRequest.FromString
        )
        works = {"echo": puts(call)}
        ours = await stack.enter_async_context(stores.orchestra(members))
        works["ours"] = puts((await stack.enter_async_context(_kv(ours))).Put)
        real = await stack.enter_async_context(stores.etcd(members))
        works["etcd"] = puts((await stack.enter_async_context(_kv(real))).Put)
        rates: dict[str, list[float]] = {name: [] for name in works}
        for _ in range(ROUNDS):
            for name, work in works.items():
                rates[name].append(await rate(work))
    notes: dict[str, float | int | str] = {
        "members": members,
        "to_echo": ratio(rates["ours"], rates["echo"]),
    }
    notes["etcd"] = round(median(rates["etcd"]))
    notes["to_etcd"] = ratio(rates["ours"], rates["etcd"])
    value = median(rates["ours"])
    anchor = median(rates["echo"])
    return Figure("store_put_per_s", value, "put/s", None, "grpc.aio echo", anchor, notes)


async def _beside_etcd(
    name: str, unit: str, make: Callable[["KVAsyncStub"], Work], each: int, clients: int
) -> list[Figure]:
    """Measures a call on one member, beside etcd. each: operations per call."""
    rates: dict[str, list[float]] = {"ours": [], "etcd": []}
    async with contextlib.AsyncExitStack() as stack:
        running = {"ours": await stack.enter_async_context(stores.orchestra(1))}
        running["etcd"] = await stack.enter_async_context(stores.etcd(1))
        kvs = {key: await stack.enter_async_context(_kv(value)) for key, value in running.items()}
        for kv in kvs.values():
            for number in range(RANGE_KEYS):
                await kv.Put(rpc.PutRequest(key=b"range/%d" % number, value=VALUE), timeout=CALL_SECONDS)
        for _ in range(ROUNDS):
            for key, kv in kvs.items():
                rates[key].append(await rate(make(kv), clients) * each)
    ours = median(rates["ours"])
    theirs = median(rates["etcd"])
    notes: dict[str, float | int | str] = {"to_etcd": ratio(rates["ours"], rates["etcd"])}
    return [Figure(name, ours, unit, None, "etcd", theirs, notes)]


async def store_txn_ops_per_s() -> list[Figure]:
    """Transactions of TXN_PUTS puts. Units: puts per second."""
    return await _beside_etcd("store_txn_ops_per_s", "put/s", _txn, TXN_PUTS, 8)


async def store_range_per_s() -> list[Figure]:
    """Linearizable reads of RANGE_KEYS keys. Units: reads per second."""
    return await _beside_etcd("store_range_per_s", "range/s", _range, 1, CLIENTS)


async def watch_fanout_per_s() -> list[Figure]:
    """One writer and WATCHES watches of its key. Units: received events per second."""
    makes: dict[str, Callable[[int], contextlib.AbstractAsyncContextManager[Running]]] = {
        "ours": stores.orchestra,
        "etcd": stores.etcd,
    }
    rates: dict[str, list[float]] = {name: [] for name in makes}
    for _ in range(FANOUT_ROUNDS):
        for name, make in makes.items():
            rates[name].append(await _fanout(make(1)))
    value = median(rates["ours"])
    notes: dict[str, float | int | str] = {"to_etcd": ratio(rates["ours"], rates["etcd"])}
    return [Figure("watch_fanout_per_s", value, "event/s", None, "etcd", median(rates["etcd"]), notes)]


async def _fanout(store: "contextlib.AbstractAsyncContextManager[Running]") -> float:
    """Uses a few streams only, so that their cost in the client does not dominate."""
    streams = 10
    async with store as running, open_channel(running.addresses[0]) as channel:
        kv: KVAsyncStub = stub(channel, _KV)
        watch: WatchAsyncStub = stub(channel, rpc.DESCRIPTOR.services_by_name["Watch"])
        calls = [watch.Watch() for _ in range(streams)]
        create = rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"fan"))
        for call in calls:
            for _ in range(WATCHES // streams):
                await call.write(create)
            for _ in range(WATCHES // streams):
                assert (await call.read()).created
        wanted = WATCHES * FANOUT_WRITES // streams

        async def reader(call: Call) -> None:
            seen = 0
            while seen < wanted:
                seen += len((await call.read()).events)

        loop = asyncio.get_running_loop()
        began = loop.time()
        readers = [asyncio.ensure_future(reader(call)) for call in calls]
        for _ in range(FANOUT_WRITES):
            await kv.Put(rpc.PutRequest(key=b"fan", value=VALUE), timeout=CALL_SECONDS)
        async with asyncio.timeout(60):
            await asyncio.gather(*readers)
        taken = loop.time() - began
        for call in calls:
            call.cancel()
        return WATCHES * FANOUT_WRITES / taken


async def watch_delay_us() -> list[Figure]:
    """From the answer to a put until a lone watcher has its event; negative if the watcher is first."""
    ours = await _watch_delays(stores.orchestra(1))
    theirs = median(await _watch_delays(stores.etcd(1)))
    return [Figure("watch_delay_us", median(ours), "µs", percentile(ours, 0.99), "etcd", theirs)]


async def _watch_delays(store: "contextlib.AbstractAsyncContextManager[Running]") -> list[float]:
    async def arrival(awaited: Awaitable[object]) -> float:
        await awaited
        return time.perf_counter()

    delays = []
    async with store as running, _kv(running) as kv, open_channel(running.addresses[0]) as channel:
        call = stub(channel, rpc.DESCRIPTOR.services_by_name["Watch"]).Watch()
        await call.write(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"lone")))
        assert (await call.read()).created
        for _ in range(WATCHED_PUTS):
            put = kv.Put(rpc.PutRequest(key=b"lone", value=VALUE), timeout=CALL_SECONDS)
            heard, answered = await asyncio.gather(arrival(call.read()), arrival(put))
            delays.append((heard - answered) * 1e6)
    return delays


async def leader_failover_ms() -> list[Figure]:
    """kill -9 of the leader, until a write that was sent after it is acknowledged.

    The other masters notice that its connections close. etcd runs with its default timeouts.
    """
    ours = await _failovers(stores.orchestra(3))
    notes: dict[str, float | int | str] = {"n": len(ours)}
    theirs = await _failovers(stores.etcd(3))
    anchor = percentile(theirs, 0.5)
    notes["etcd_p99"] = round(percentile(theirs, 0.99))
    p50 = percentile(ours, 0.5)
    p99 = percentile(ours, 0.99)
    return [Figure("leader_failover_ms", p50, "ms", p99, "etcd", anchor, notes)]


async def _failovers(store: "contextlib.AbstractAsyncContextManager[Running]") -> list[float]:
    taken = []
    loop = asyncio.get_running_loop()
    async with store as running:
        for _ in range(KILLS):
            leader = await running.leader()
            async with contextlib.AsyncExitStack() as stack:
                channels = [
                    await stack.enter_async_context(open_channel(address))
                    for at, address in enumerate(running.addresses)
                    if at != leader
                ]
                await asyncio.gather(*(channel.connected() for channel in channels))
                running.processes[leader].kill()
                began = loop.time()
                await _first_write([stub(channel, _KV) for channel in channels])
                taken.append((loop.time() - began) * 1000)
            await running.restart(leader)
    return taken


async def _first_write(members: "Sequence[KVAsyncStub]") -> None:
    """Returns when a member acknowledges a write. Sends a new one to each every WRITE_EVERY_SECONDS.

    One write to each is not enough: without a leader a member may hold it until the call times out.
    """
    answered = asyncio.Event()

    async def write(kv: "KVAsyncStub") -> None:
        with contextlib.suppress(CallError):
            await kv.Put(rpc.PutRequest(key=b"alive", value=VALUE), timeout=CALL_SECONDS)
            answered.set()

    writes: list[asyncio.Task[None]] = []
    try:
        async with asyncio.timeout(30):
            while not answered.is_set():
                writes += [asyncio.create_task(write(kv)) for kv in members]
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(answered.wait(), WRITE_EVERY_SECONDS)
    finally:
        for each in writes:
            each.cancel()
        await asyncio.gather(*writes, return_exceptions=True)
