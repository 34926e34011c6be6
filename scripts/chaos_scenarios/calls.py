"""A client of one master's etcd API that records each call with its times and its outcome."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeVar

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.limits import FAILOVER_KEEPALIVE
from orchestra.aio.rpc.services import stub
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import Put, Range, RangeResult, Txn, TxnResult
from scripts.chaos_scenarios import wire
from scripts.chaos_scenarios.dialling import dial
from tests.simulation.group.history import Call, History

if TYPE_CHECKING:
    from orchestra.pb.etcd_rpc_pb2_grpc import KVAsyncStub, LeaseAsyncStub, WatchAsyncStub

_T = TypeVar("_T")

CALL_SECONDS: Final = 2.5
_REFUSALS: Final = frozenset(
    {
        Code.INVALID_ARGUMENT,
        Code.FAILED_PRECONDITION,
        Code.NOT_FOUND,
        Code.OUT_OF_RANGE,
        Code.RESOURCE_EXHAUSTED,
    }
)
# Codes that a correct server never returns.
_DEFECTS: Final = frozenset({Code.INTERNAL, Code.UNKNOWN, Code.DATA_LOSS})


class NoAnswer(Exception):
    """The call failed. void: it certainly had no effect; otherwise it may have had one."""

    def __init__(self, why: str, *, void: bool) -> None:
        super().__init__(why)
        self.void = void


@dataclass(slots=True)
class CallLog:
    """The calls of a workload.

    whys: how often each error was returned. defects: answers that no correct server gives.
    writes: when writes were acknowledged. newest_asked: when the newest of these writes was sent.
    gone: when a watcher first saw a deletion, by key and revision.
    """

    history: History = field(default_factory=History)
    outcomes: Counter[str] = field(default_factory=Counter)
    whys: Counter[str] = field(default_factory=Counter)
    defects: list[str] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)
    newest_asked: float = 0.0
    wrote: asyncio.Event = field(default_factory=asyncio.Event)
    gone: dict[tuple[bytes, int], float] = field(default_factory=dict)


def longest_gap(writes: Sequence[float], since: float, until: float) -> float:
    """The longest time without an acknowledged write. Units: seconds."""
    moments = [since, *(at for at in sorted(writes) if since < at < until), until]
    return max(later - earlier for earlier, later in itertools.pairwise(moments))


class Endpoint:
    """A client of one master."""

    def __init__(self, client: str, address: str, call_log: CallLog) -> None:
        self._client = client
        self._call_log = call_log
        self.channel = dial(address, keepalive=FAILOVER_KEEPALIVE)
        services = pb.DESCRIPTOR.services_by_name
        self._kv: KVAsyncStub = stub(self.channel, services["KV"])
        self.leases: LeaseAsyncStub = stub(self.channel, services["Lease"])
        self.watches: WatchAsyncStub = stub(self.channel, services["Watch"])

    async def close(self) -> None:
        """Ends the connection."""
        await self.channel.close()

    async def read(self, ask: Range) -> RangeResult:
        """Reads and records the call. Raises: NoAnswer."""
        call = self._call_log.history.begin(self._client, ask, time.monotonic())
        answer = await self.ask(self._kv.Range(wire.range_request(ask), timeout=CALL_SECONDS), call)
        call.returned = time.monotonic()
        call.result = result = wire.range_result(answer)
        return result

    async def put(self, put: Put) -> TxnResult:
        """Writes a key and records the call. Raises: NoAnswer."""
        call = self._call_log.history.begin(self._client, Txn((), (put,)), time.monotonic())
        answer = await self.ask(self._kv.Put(wire.put_request(put), timeout=CALL_SECONDS), call)
        return self._wrote(call, wire.put_result(answer))

    async def txn(self, txn: Txn) -> TxnResult:
        """Runs a transaction and records the call. Raises: NoAnswer."""
        call = self._call_log.history.begin(self._client, txn, time.monotonic())
        answer = await self.ask(self._kv.Txn(wire.txn_request(txn), timeout=CALL_SECONDS), call)
        return self._wrote(call, wire.txn_result(answer))

    def _wrote(self, call: Call, result: TxnResult) -> TxnResult:
        call.returned = time.monotonic()
        call.result = result
        self._call_log.writes.append(call.returned)
        self._call_log.newest_asked = max(self._call_log.newest_asked, call.invoked)
        self._call_log.wrote.set()
        return result

    async def ask(self, answer: Awaitable[_T], call: Call | None = None) -> _T:
        """Awaits an answer and counts its outcome. Raises: NoAnswer."""
        try:
            given = await answer
        except CallError as error:
            raise self._count(error, call) from None
        except asyncio.CancelledError:
            # The workload has been stopped. The call may still take effect.
            self._call_log.outcomes["unknown"] += 1
            raise
        self._call_log.outcomes["ok"] += 1
        return given

    def _count(self, error: CallError, call: Call | None) -> NoAnswer:
        code = error.code
        words = error.details
        void = code in _REFUSALS or not error.sent
        self._call_log.outcomes["refused" if void else "unknown"] += 1
        self._call_log.whys[f"{code.name}: {words[:80]}"] += 1
        if code in _DEFECTS:
            self._call_log.defects.append(f"{self._client} got {code.name}: {words}")
        if call is not None:
            call.refused = words
            call.void = void
        return NoAnswer(f"{code.name}: {words}", void=void)
