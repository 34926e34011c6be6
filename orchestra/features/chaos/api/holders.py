"""Follows the faults' holders and passes on requests to undo. Every master does that, even without quorum."""

import asyncio
import contextlib
import hashlib
import hmac
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.clock import Clock
from orchestra.base.errors import DeadlineExceeded, Forbidden, Unavailable
from orchestra.features.chaos.control import records
from orchestra.features.chaos.control.stored import FaultStore
from orchestra.features.chaos.model.specs import describe
from orchestra.objects.problems.problem import Problem
from orchestra.objects.times import format_seconds
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra.pb.faults_v1_pb2 import Fault, InjectRequest
from orchestra.security.access.calls import CALLER
from orchestra.store.kv.contract import Store, StoreUnavailable

# How long one attempt waits for the store, which the fault may have left without a majority.
_STORE_SECONDS: Final = 1.5
_POLL_SECONDS: Final = 5.0
_GET_SECONDS: Final = 1.0
_UNDO_SECONDS: Final = 30.0


def hash_of(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()


def _audit(fault_id: str, description: str) -> None:
    caller = CALLER.get()
    caller.set_audited_name(fault_id)
    caller.add_audit_annotation("orchestra.dev/fault", description)


def audit_request(fault_id: str, request: InjectRequest) -> None:
    options = ("allow_quorum_loss", "allow_data_loss", "spare_master", "dry_run")
    chosen = [name.replace("_", " ") for name in options if getattr(request, name)]
    _audit(fault_id, ", ".join([f"{describe(request.spec)} for {request.duration_ms / 1000:g} s", *chosen]))


def _cut_off() -> Unavailable:
    message = "this master reaches neither a majority of the masters nor the fault's machine"
    return Unavailable(message, retry_after_ms=100, not_done=True)


@dataclass
class _Holder:
    """A holder that has called this master."""

    # Its furthest report, which may not be in the store yet.
    report: pb.HolderReport
    # Set when this master is asked to undo the fault.
    wants_undo: asyncio.Event = field(default_factory=asyncio.Event)


class Holders:
    def __init__(self, store: Store, cluster_id: Callable[[], str], clock: Clock) -> None:
        self.store = FaultStore(store, cluster_id, clock)
        self._heard: dict[str, _Holder] = {}

    async def report(self, report: pb.HolderReport) -> pb.HolderReply:
        """Its caller is not authenticated, so only the right secret gets further than a local read."""
        store = self.store
        if report.cluster not in ("", store.cluster_id()):
            # The store has been restored from a backup since the fault began.
            return pb.HolderReply(is_stored=True, undo=True)
        known = await store.read(is_local=True)
        record = records.find(known, report.id)
        if record is None or not hmac.compare_digest(record.secret_hash, hash_of(report.secret)):
            raise Forbidden("this master knows no fault with this id and secret")
        self._heard = {key: each for key, each in self._heard.items() if records.find(known, key)}
        holder = self._heard.setdefault(report.id, _Holder(report))
        if report.stage >= holder.report.stage:
            holder.report = report
        wants_undo = holder.wants_undo

        def must_end(current: pb.Records) -> bool:
            found = records.find(current, report.id)
            return found is None or found.wants_undo or records.is_over(records.view(found, store.now_ms()))

        def advance(current: pb.Records) -> None:
            records.apply_report(records.get(current, report.id), report, store.now_ms())

        if report.is_repeated:
            await first_of(store.wait(must_end, _POLL_SECONDS), wants_undo.wait())
            known = await store.read(is_local=True)
        elif not (wants_undo.is_set() and report.stage == pb.STAGE_ACTIVE):
            with contextlib.suppress(TimeoutError, StoreUnavailable):
                async with asyncio.timeout(_STORE_SECONDS):
                    known = await store.update(advance)
        record = records.get(known, report.id)
        # The deadline in the record is no reason to undo, because this master's clock may have been set.
        has_expired = record.stage == pb.STAGE_ORDERED and must_end(known)
        has_ended = record.stage >= pb.STAGE_ENDED
        return pb.HolderReply(
            is_stored=record.stage >= report.stage or has_ended or has_expired,
            undo=wants_undo.is_set() or record.wants_undo or has_ended or has_expired,
        )

    async def all_faults(self) -> list[Fault]:
        known = await self.store.read()
        return [records.view(each, self.store.now_ms()) for each in known.records]

    async def problems(self) -> list[Problem]:
        return list(records.problems(await self.store.read(is_local=True), self.store.now_ms()))

    async def get(self, fault_id: str) -> Fault:
        store = self.store

        def is_decided(current: pb.Records) -> bool:
            record = records.find(current, fault_id)
            return record is None or records.view(record, store.now_ms()).state != Fault.STARTING

        known = await store.wait(is_decided, _GET_SECONDS)
        try:
            async with asyncio.timeout(_GET_SECONDS):
                known = await store.read()
        except (TimeoutError, StoreUnavailable):
            if fault_id not in self._heard:
                raise _cut_off() from None
        record = records.get(known, fault_id)
        if fault_id in self._heard and record.stage > pb.STAGE_ORDERED:
            records.apply_report(record, self._heard[fault_id].report, store.now_ms())
        return records.view(record, store.now_ms())

    async def undo(self, fault_id: str) -> Fault:
        store = self.store
        deadline = asyncio.get_running_loop().time() + _UNDO_SECONDS

        def view(current: pb.Records) -> Fault:
            return records.view(records.get(current, fault_id), store.now_ms())

        def request_undo(current: pb.Records) -> None:
            if not records.is_over(view(current)):
                records.get(current, fault_id).wants_undo = True

        if (record := records.find(await store.read(is_local=True), fault_id)) is not None:
            _audit(fault_id, describe(record.fault.spec))
        while True:
            if fault_id in self._heard:
                self._heard[fault_id].wants_undo.set()
            try:
                async with asyncio.timeout(_STORE_SECONDS):
                    await store.update(request_undo)
            except (TimeoutError, StoreUnavailable):
                if fault_id not in self._heard:
                    raise _cut_off() from None
            fault = view(await store.wait(lambda current: records.is_over(view(current)), _GET_SECONDS))
            if records.is_over(fault):
                return fault
            if asyncio.get_running_loop().time() > deadline:
                raise DeadlineExceeded(
                    f"the end of the {describe(fault.spec)} is not confirmed after {_UNDO_SECONDS:g} s. Its "
                    f"machine may be down. It ends by itself at {format_seconds(fault.deadline_ms // 1000)}"
                )
