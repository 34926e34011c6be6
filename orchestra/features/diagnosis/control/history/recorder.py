"""Records the entries of the cluster's timeline, on the leader.

An entry's type is:

- FAILOVER when a master begins to lead. The same type is used when a node stops being Ready ("is lost") or is
  Ready again;
- ROLLOUT when a rollout begins or ends;
- EVENT for a Kubernetes Event, or an outage;
- CHANGE when a user creates, changes or deletes an object. `changes.py` builds these entries.

An entry's `subject` is the object that it is about, and its `application` is the top-level workload to which
that object belongs. Its `revision` is the resourceVersion of the object that it was made from, which
distinguishes the subject from an earlier object of the same name.
"""

import asyncio
from contextlib import ExitStack
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import UnreadableObject
from orchestra.apiserver.recorder import MESSAGE_LENGTH_MAX, ROUTINE_REASONS
from orchestra.base.errors import DeadlineExceeded, Expired, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.history.outages import Outages
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.informers import Informers
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.families import RevisionedObject
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.applications import ObjectName, application_of, controller_of
from orchestra.objects.workloads.rollouts import ROLLOUT_KINDS, progress_of
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import core, meta
from orchestra.pb import insight_v1_pb2 as pb

log = get_logger("insight")

_RETRY_SECONDS: Final = 1.0
# A node that becomes ready this soon after its creation is joining, not recovering.
_JOINING_SECONDS: Final = 60
# A rollout that takes longer is stuck or paused, and no longer excuses an outage.
_ROLLOUT_SECONDS: Final = 600
# A node's Events with these reasons are skipped, because `_node_changed` records the same.
_NODE_READINESS_REASONS: Final = frozenset(("NodeNotReady", "NodeReady"))
# An Event's reason, and the names that identify its involved object, are cut to this length.
_NAME_CHARS_MAX: Final = 253


def timeline_entry_of(event: core.Event, now: float) -> pb.Mark:
    """Converts an Event to an entry. A future time counts as now, because a node's clock may be wrong.

    `now` and an entry's `time` are in seconds since the Unix epoch.
    """
    about = event.involvedObject
    times: tuple[meta.Time | meta.MicroTime, ...] = (
        event.series.lastObservedTime,
        event.lastTimestamp,
        event.eventTime,
        event.metadata.creationTimestamp,
    )
    api_group = about.apiVersion.rpartition("/")[0]
    texts = (about.namespace, about.name, about.kind, api_group)
    return pb.Mark(
        id=event.metadata.uid,
        time=min(now, next(filter(None, map(ns_of, times)), 0) / NS_PER_SECOND),
        type=pb.Mark.EVENT,
        subject=ObjectName(*(text[:_NAME_CHARS_MAX] for text in texts)).ref,
        warning=event.type == "Warning",
        reason=event.reason[:_NAME_CHARS_MAX],
        text=event.message[:MESSAGE_LENGTH_MAX],
        count=max(event.count, event.series.count, 1),
        revision=int(event.metadata.resourceVersion or 0),
    )


class TimelineRecorder:
    """Records the entries of one term of leadership. The caller must restart `run` if it fails."""

    def __init__(
        self, history: ClusterHistory, objects: ObjectStore, informers: Informers, master: str
    ) -> None:
        self._history = history
        self._objects = objects
        self._informers = informers
        self._master = master
        # When each rollout in progress began, by the workload's uid.
        self._rolling: dict[str, float] = {}
        self._outages = Outages(informers)

    def _now(self) -> float:
        return self._objects.clock.wall_ns() / NS_PER_SECOND

    def _record(self, type_: pb.Mark.Type.ValueType, obj: ApiObject | None, reason: str, text: str) -> None:
        entry = pb.Mark(id=self._objects.new_uid(), time=self._now(), type=type_, reason=reason, text=text)
        if obj is not None:
            entry.subject.CopyFrom(ObjectName.of(obj).ref)
            entry.warning = reason == "NodeLost"
            entry.revision = int(obj.metadata.resourceVersion or 0)
        self._history.add_entry(entry)

    def add(self, entry: pb.Mark) -> None:
        """Adds an entry, with the application to which its subject belongs.

        A CHANGE entry may already have its subject's direct owner, such as a ReplicaSet, in `application`.
        That is replaced by the top-level workload, such as the Deployment.
        """
        name = ObjectName.from_ref(entry.subject)
        find = self._informers.find
        if entry.HasField("application"):
            name = ObjectName.from_ref(entry.application)
        elif (name.group, name.kind) == ("", kinds.POD.kind):
            pod = find(kinds.POD, name.namespace, name.name)
            if pod is not None:
                name = controller_of(pod) or name
        application = application_of(name, find)
        if application != ObjectName.from_ref(entry.subject):
            entry.application.CopyFrom(application.ref)
        self._history.add_entry(entry)

    async def run(self) -> None:
        """Records entries until it is cancelled."""
        self._record(
            pb.Mark.FAILOVER, obj=None, reason="Leading", text=f"Master {self._master} has begun to lead."
        )
        with ExitStack() as stack:
            stack.callback(self._informers.of(kinds.NODE).subscribe(self._node_changed, replays=False))
            for kind in ROLLOUT_KINDS:
                stack.callback(self._informers.of(kind).subscribe(self._workload_changed, replays=False))
            while True:
                try:
                    await self._follow_events()
                except (Expired, Unavailable, DeadlineExceeded) as error:
                    log.debug("cannot follow the events", why=error)
                await asyncio.sleep(_RETRY_SECONDS)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None or is_ready(new) == is_ready(old):
            return
        is_new = self._now() < ns_of(new.metadata.creationTimestamp) / NS_PER_SECOND + _JOINING_SECONDS
        if not is_ready(new):
            self._record(pb.Mark.FAILOVER, new, "NodeLost", "The node was lost.")
        # A new node that becomes ready gets an entry only if it had stopped reporting (the status Unknown).
        elif not is_new or any(each.status == "Unknown" for each in old.status.conditions):
            self._record(pb.Mark.FAILOVER, new, "NodeReady", "The node is ready again.")

    def _workload_changed(self, old: RevisionedObject | None, new: RevisionedObject | None) -> None:
        if old is None:
            return
        uid = old.metadata.uid
        is_rolling = self._now() < self._rolling.get(uid, 0) + _ROLLOUT_SECONDS
        if outage := self._outages.observe(old, new, self._now(), is_rolling=is_rolling):
            self._history.add_entry(outage)
        if new is None:
            self._rolling.pop(uid, None)
            return
        template = new.spec.template
        if old.metadata.generation != new.metadata.generation and not same_template(
            old.spec.template, template
        ):
            self._rolling[uid] = self._now()
            self._record(pb.Mark.ROLLOUT, new, "RolloutBegun", "A rollout has begun.")
        elif uid in self._rolling and progress_of(new).complete:
            seconds = self._now() - self._rolling.pop(uid)
            self._record(
                pb.Mark.ROLLOUT, new, "RolloutDone", f"The rollout is complete, after {seconds:.0f} s."
            )

    async def _follow_events(self) -> None:
        # `shared=False` reads directly from the store, which is slightly faster than through the watch cache.
        with self._objects.watch(kinds.EVENT, initial=False, shared=False) as watch:
            async for batch in watch:
                for change in batch.events:
                    await yield_if_due()
                    if change.type == "DELETED":
                        continue
                    try:
                        event = change.obj
                    except UnreadableObject as error:
                        log.debug("an event cannot be read", why=error)
                        continue
                    is_routine = event.type == "Normal" and event.reason in ROUTINE_REASONS
                    is_duplicate = (
                        event.reason in _NODE_READINESS_REASONS
                        and event.involvedObject.kind == kinds.NODE.kind
                    )
                    # An entry is shown in the namespace of the involved object, which the Event's author is
                    # free to choose. This check keeps a user from adding entries to someone else's namespace.
                    is_same_namespace = event.metadata.namespace == (
                        event.involvedObject.namespace or "default"
                    )
                    if is_same_namespace and not is_routine and not is_duplicate:
                        entry = timeline_entry_of(event, self._now())
                        # On the timeline, an Event appears at the time of its arrival, not at its timestamp.
                        entry.time = self._now()
                        self.add(entry)
