"""Records which user has created, changed or deleted which object, for the dashboard's history.

Every master runs this admission plugin. After a write has committed, the plugin queues a record. A background
task turns the records into timeline entries, and sends them in batches to the leader.
"""

import asyncio
import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.admission.contract import CREATE, DELETE, Operation, Plugin, Request
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.history.field_diff import changed_fields
from orchestra.objects import kinds
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.workloads.applications import ObjectName, controller_of
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER

log = get_logger("insight")

# Automated clients write these kinds and subresources constantly, so such writes are not recorded.
_ROUTINE_KINDS: Final = (kinds.EVENT, kinds.LEASE, kinds.ENDPOINTS, kinds.ENDPOINT_SLICE)
_ROUTINE_SUBRESOURCES: Final = ("status", "binding")
# A process records at most this many changes per second. Of further changes it reports only their number.
CHANGES_PER_SECOND: Final = 200
_BATCH_INTERVAL_SECONDS: Final = 0.5
# A token bucket limits how many updates are compared to find their changed fields. These are its size and
# its refill rate. An update beyond the limit is recorded without its changed fields.
_COMPARED_BURST: Final = 32
_COMPARED_PER_SECOND: Final = 4
# The fields of larger objects are not compared.
_COMPARED_BYTES_MAX: Final = 64 << 10
# While the leader is unreachable, only this many of the newest entries are kept.
_UNSENT_MAX: Final = 1000


class _RecordedChange(NamedTuple):
    time_ns: int
    # The object's resourceVersion, as a number.
    revision: int
    user: str
    # "Created", "Changed", "Deleted", or what `record` was given.
    reason: str
    # The object that was written.
    subject: ObjectName
    # The subject's controller, from its owner references.
    owner: ObjectName | None
    # The object before and after an update, if they are to be compared.
    versions: tuple[ApiObject, ApiObject] | None


class ChangeRecorder(Plugin):
    """An admission plugin that records API callers' writes after they are stored. `run` sends the records.

    `is_secret` returns whether a kind's field values must be kept out of the history.
    """

    needs_caller = True

    def __init__(self, clock: Clock, is_secret: Callable[[Kind], bool]) -> None:
        self._clock = clock
        self._is_secret = is_secret
        self._pending: list[_RecordedChange] = []
        # The number of changes that were dropped from the current batch because it was full.
        self._dropped = 0
        self._has_changes = asyncio.Event()
        # The token bucket for comparisons, and the monotonic time at which it was last refilled.
        self._tokens = float(_COMPARED_BURST)
        self._refilled_ns = clock.monotonic_ns()

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        return kind not in _ROUTINE_KINDS and subresource not in _ROUTINE_SUBRESOURCES

    def after_commit(self, request: Request, obj: ApiObject) -> None:
        user = CALLER.get().user
        # The writes of agents are not recorded.
        if user.node:
            return
        self._has_changes.set()
        if len(self._pending) >= CHANGES_PER_SECOND * _BATCH_INTERVAL_SECONDS:
            self._dropped += 1
            return
        if request.operation is CREATE:
            reason = "Created"
            versions = None
        elif request.operation is DELETE:
            reason = "Deleted"
            versions = None
        else:
            reason = "Changed"
            versions = (request.existing, obj) if self._may_compare() else None
        now_ns = self._clock.wall_ns()
        revision = int(obj.metadata.resourceVersion or 0)
        self._pending.append(
            _RecordedChange(
                now_ns, revision, user.name, reason, ObjectName.of(obj), controller_of(obj), versions
            )
        )

    def record(self, reason: str, subject: ObjectName) -> None:
        """Records what the caller has done with more than one write. `reason` is a word such as "Drained"."""
        user = CALLER.get().user.name
        self._pending.append(
            _RecordedChange(self._clock.wall_ns(), 0, user, reason, subject, owner=None, versions=None)
        )
        self._has_changes.set()

    def _may_compare(self) -> bool:
        now_ns = self._clock.monotonic_ns()
        earned = (now_ns - self._refilled_ns) / NS_PER_SECOND * _COMPARED_PER_SECOND
        self._tokens = min(_COMPARED_BURST, self._tokens + earned)
        self._refilled_ns = now_ns
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    async def run(self, send: Callable[[pb.HistoryPart], Awaitable[object]]) -> None:
        """Passes batches of entries to `send` until it is cancelled. After an ApiError it resends them."""
        unsent: deque[pb.Mark] = deque(maxlen=_UNSENT_MAX)
        while True:
            if not unsent:
                await self._has_changes.wait()
            self._has_changes.clear()
            pending, self._pending = self._pending, []
            dropped, self._dropped = self._dropped, 0
            for change in pending:
                await yield_if_due()
                unsent.append(await self._entry_of(change))
            if dropped:
                last = unsent[-1]
                last.text = f"Callers made {dropped} more changes at that moment, which are not listed."
            # Frees the compared objects while this task waits.
            del pending
            try:
                await send(pb.HistoryPart(marks=unsent))
                unsent.clear()
            except ApiError as error:
                log.debug("cannot send changes to the leader now", why=error)
            await asyncio.sleep(_BATCH_INTERVAL_SECONDS)

    async def _entry_of(self, change: _RecordedChange) -> pb.Mark:
        entry = pb.Mark(
            id=secrets.token_hex(8),
            time=change.time_ns / NS_PER_SECOND,
            type=pb.Mark.CHANGE,
            subject=change.subject.ref,
            # This is the direct owner, such as a pod's ReplicaSet. The leader replaces it with the top-level
            # workload.
            application=change.owner and change.owner.ref,
            reason=change.reason,
            user=change.user,
            revision=change.revision,
        )
        if change.versions and max(each.ByteSize() for each in change.versions) <= _COMPARED_BYTES_MAX:
            old, new = change.versions
            with_values = not self._is_secret(kinds.kind_of(new))
            work_bytes = max(estimate_work_bytes(each.SerializeToString()) for each in change.versions)
            fields = await compute_in_thread_if(
                work_bytes > OFFLOAD_THRESHOLD_BYTES,
                lambda: changed_fields(to_json(old), to_json(new), with_values=with_values),
                queue_name="insight",
            )
            entry.fields.extend(fields)
        return entry
