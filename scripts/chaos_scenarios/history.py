"""Checks, after a trial, that all members have the same history, and that clients and watchers saw no other.

The history is read with a watch of all keys since the first revision. The simulation checks calls with the same
code (tests.simulation.group.history).
"""

import asyncio
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.rpc.contract import CallError, Channel, Code
from orchestra.aio.rpc.services import stub
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import Event, EventType, Put, Txn
from scripts.chaos_scenarios import wire
from scripts.chaos_scenarios.calls import CallLog
from scripts.chaos_scenarios.dialling import dial
from scripts.chaos_scenarios.leasing import HeldLease
from scripts.chaos_scenarios.watching import PREFIX, next_of
from tests.simulation.group.history import History
from tests.simulation.group.record import Record, Violation
from tests.simulation.group.watches import Watched

READ_SECONDS: Final = 60.0
_RETRY_SECONDS: Final = 0.1
# Errors while the leader changes, which can happen at any time on a busy machine.
_TRANSIENT: Final = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)


class WatchedRecord(Record):
    """The history of a store, read with a watch."""

    def __init__(self) -> None:
        super().__init__(time.monotonic)

    def append(self, events: Sequence[Event]) -> None:
        """Appends the events of the next revisions. Raises: Violation when a revision is missing or out of order."""
        for event in events:
            revision = event.kv.mod_revision
            if revision == self.newest_revision + 1:
                self.newest_revision = revision
                self.revisions.append(revision)
                self.events[revision] = ()
            elif revision != self.newest_revision or revision == 1:
                raise Violation(f"revision {revision} came after {self.newest_revision}")
            self.events[revision] = (*self.events[revision], event)
            self._by_key.setdefault(event.kv.key, []).append(event.kv)


@dataclass(slots=True)
class Findings:
    """The list of checks, and the violations."""

    seen: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)


async def read_history(address: str, revision: int) -> WatchedRecord:
    """Reads a member's history up to a revision. Raises: Violation, OSError."""
    record = WatchedRecord()
    async with dial(address) as channel:
        await _connect(channel)
        stream = stub(channel, pb.DESCRIPTOR.services_by_name["Watch"]).Watch()
        create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1, prev_kv=True)
        try:
            async with asyncio.timeout(READ_SECONDS):
                await stream.write(pb.WatchRequest(create_request=create))
                while record.newest_revision < revision:
                    response = await next_of(stream)
                    if response is None or response.canceled:
                        raise OSError(f"{address} ends the watch: {response}")
                    events = [wire.event(each) for each in response.events]
                    record.append([each for each in events if each.kv.mod_revision <= revision])
        except CallError as error:
            raise OSError(
                f"the history of {address} cannot be read: {error.code.name} {error.details}"
            ) from None
        except TimeoutError:
            raise OSError(
                f"the history of {address} came to {record.newest_revision} of {revision} in {READ_SECONDS:g} s"
            ) from None
        finally:
            stream.cancel()
    return record


async def _connect(channel: Channel) -> None:
    """Waits until the member can be reached. Raises: OSError."""
    async with asyncio.timeout(READ_SECONDS):
        while True:
            try:
                return await channel.connected()
            except ConnectionRefusedError:
                await asyncio.sleep(_RETRY_SECONDS)


async def _read(address: str, request: pb.RangeRequest) -> pb.RangeResponse:
    """A linearizable read. Raises: OSError."""
    end = time.monotonic() + READ_SECONDS
    async with dial(address) as channel:
        kv = stub(channel, pb.DESCRIPTOR.services_by_name["KV"])
        while True:
            try:
                return await kv.Range(request, timeout=READ_SECONDS)
            except CallError as error:
                if error.code not in _TRANSIENT or time.monotonic() > end:
                    raise OSError(f"{address} cannot be read: {error.code.name} {error.details}") from None
            await asyncio.sleep(_RETRY_SECONDS)


async def newest_revision(address: str) -> int:
    """The present revision. Raises: OSError."""
    return (await _read(address, pb.RangeRequest(key=b"chaos", count_only=True))).header.revision


async def hash_at(address: str, revision: int) -> tuple[int, int]:
    """(hash, compact revision) of a member's store. Raises: OSError."""
    async with dial(address) as channel:
        maintenance = stub(channel, cluster_pb.DESCRIPTOR.services_by_name["Maintenance"])
        try:
            answer = await maintenance.HashKV(
                cluster_pb.HashKVRequest(revision=revision), timeout=READ_SECONDS
            )
        except CallError as error:
            raise OSError(f"{address} gives no hash: {error.code.name} {error.details}") from None
        return answer.hash, answer.compact_revision


async def compare_members(addresses: dict[str, str], findings: Findings) -> WatchedRecord:
    """Compares the histories and hashes of all members, and returns the history. Raises: OSError, Violation."""
    revision = max([await newest_revision(address) for address in addresses.values()])
    for address in addresses.values():
        # A linearizable read waits until the member has applied that revision.
        await newest_revision(address)
    histories = {name: await read_history(address, revision) for name, address in addresses.items()}
    hashes = {name: await hash_at(address, revision) for name, address in addresses.items()}
    first, *others = histories
    for other in others:
        if histories[other].events != histories[first].events:
            findings.violations.append(_difference(first, histories[first], other, histories[other]))
    if len(set(hashes.values())) != 1:
        findings.violations.append(f"at revision {revision} the members' hashes differ: {hashes}")
    findings.seen.append(f"{revision} revisions at {len(addresses)} members")
    return histories[first]


def _difference(one: str, mine: WatchedRecord, other: str, theirs: WatchedRecord) -> str:
    for revision in mine.revisions:
        if mine.events[revision] != theirs.events.get(revision):
            return (
                f"revision {revision} is {mine.events[revision]} at {one} and "
                f"{theirs.events.get(revision)} at {other}"
            )
    return f"{one} and {other} have different histories"


def check_calls(call_logs: Sequence[CallLog], record: WatchedRecord, findings: Findings) -> None:
    """Checks that the calls are strictly serializable, and that every stored value was written by a client.

    call_logs: of all workloads. The calls of the last one are checked.
    """
    call_log = call_logs[-1]
    try:
        call_log.history.check(record)
    except Violation as violation:
        findings.violations.append(str(violation))
    asked = {
        op.value
        for each in call_logs
        for call in each.history.calls
        if isinstance(call.request, Txn)
        for op in (*call.request.success, *call.request.failure)
        if isinstance(op, Put)
    }
    for events in record.events.values():
        for event in events:
            ours = event.type is EventType.PUT and event.kv.key.startswith(PREFIX)
            if ours and event.kv.value not in asked:
                findings.violations.append(f"no client wrote {event}")
    for defect in call_log.defects:
        findings.violations.append(defect)
    findings.seen.append(f"{len(call_log.history.calls)} calls")


def up_to(call_log: CallLog, revision: int) -> CallLog:
    """The calls up to a revision. The store has lost the later ones."""
    calls = [
        call for call in call_log.history.calls if call.result is None or call.result.revision <= revision
    ]
    return CallLog(History(calls), defects=call_log.defects)


def watched_up_to(watched: Watched, revision: int) -> Watched:
    """A watcher's events up to a revision."""
    events = [event for event in watched.events if event.kv.mod_revision <= revision]
    cut = Watched(watched.name, watched.key, watched.range_end, watched.prev_kv, watched.start)
    cut.told = min(watched.told, revision)
    cut.events = events
    return cut


def check_watches(watches: Iterable[Watched], record: Record, resumed: int, findings: Findings) -> None:
    """Checks that watchers saw each event once and in order."""
    count = 0
    for watched in watches:
        try:
            watched.check(record)
        except Violation as violation:
            findings.violations.append(f"{str(violation).splitlines()[0]}; {_missed(watched, record)}")
        count += len(watched.events)
    findings.seen.append(f"{count} events watched over {resumed} resumptions")


def _missed(watched: Watched, record: Record) -> str:
    events = record.events_between(watched.start, watched.told, watched.key, watched.range_end)
    happened = {event.kv.mod_revision for event in events}
    seen = {event.kv.mod_revision for event in watched.events}
    return f"revisions missed {sorted(happened - seen)[:20]}, extra {sorted(seen - happened)[:20]}"


def check_leases(held: Sequence[HeldLease], call_log: CallLog, findings: Findings) -> None:
    """Checks that no lease ended while it was kept alive, as the watchers of its key saw it."""
    seen = {key: moment for (key, _), moment in call_log.gone.items()}
    for lease in held:
        gone = seen.get(lease.key)
        if gone is not None and not lease.revoked and gone < lease.until:
            findings.violations.append(
                f"lease {lease.lease} of {lease.key!r} ended {lease.until - gone:.2f} s too early"
            )
    findings.seen.append(f"{len(held)} leases")


async def lease_keys(address: str) -> int:
    """How many keys with leases there are. Raises: OSError."""
    request = pb.RangeRequest(key=b"chaos/lease/", range_end=b"chaos/lease0", count_only=True)
    return (await _read(address, request)).count


def newest_of(record: Record) -> int:
    """The newest revision that a watcher of the workload's keys can see."""
    return max(
        (
            event.kv.mod_revision
            for events in record.events.values()
            for event in events
            if event.kv.key.startswith(PREFIX)
        ),
        default=0,
    )
