"""Delays the replacement of pods that end soon after their creation. The state is in memory only."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.plans.pods import is_active
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.backoff import NONE, BackoffState
from orchestra.objects.kinds import NODE
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.times import ns_of
from orchestra.pb import core
from orchestra.store.events import Recorder


class PodBackoff:
    """The back-off of each workload of one kind.

    A new leader restores it from the owners' conditions with the reason BackOff.

    wanted: how many pods an owner is to have. A change of its template resets the back-off.
    Bound: one state for each owner that backs off or did so lately, and one uid for each active pod.
    """

    def __init__(
        self,
        context: ControllerContext,
        dependents: Dependents[WorkloadObject, core.Pod],
        wanted: Callable[[Any], int],
        recorder: Recorder,
    ) -> None:
        self._nodes = context.informers.of(NODE)
        self._context = context
        self._clock = context.clock
        self._dependents = dependents
        self._wanted = wanted
        self._recorder = recorder
        self._states: dict[str, BackoffState] = {}
        # The uids of active pods that the controller deletes. Their end is no failure.
        self._deleting: set[str] = set()
        dependents.owners.subscribe(self._owner_changed)
        dependents.cache.subscribe(self._pod_changed)

    def of(self, owner: WorkloadObject) -> BackoffState:
        """The present state of an owner. One that wants no pods starts afresh."""
        uid = owner.metadata.uid
        now_ns = self._clock.monotonic_ns()
        condition = next((c for c in owner.status.conditions if c.reason == backoff.REASON), None)
        state = self._states.get(uid)
        if state is None:
            if condition is None:
                return NONE
            age_ns = self._clock.wall_ns() - ns_of(condition.lastTransitionTime)
            state = backoff.restored(age_ns, backoff.cause_in(condition.message), now_ns)
        state = backoff.at(state, now_ns) if self._wanted(owner) else NONE
        if state is NONE and condition is None:
            self._states.pop(uid, None)
        else:
            # Stores NONE too while the condition exists, or the next call would restore the back-off from it.
            self._states[uid] = state
        return state

    def hold(self, owner: WorkloadObject, count: int) -> None:
        """Stores how many pods the plan holds back: fewer than before if the owner was scaled down."""
        state = self._states.get(owner.metadata.uid)
        if state is not None and state.held != count:
            self._states[owner.metadata.uid] = replace(state, held=count)

    def next_ns(self, owner: WorkloadObject) -> int | None:
        """When to reconcile the owner again because of its back-off; monotonic."""
        return backoff.next_ns(self._states.get(owner.metadata.uid, NONE))

    @contextmanager
    def deletion(self, pod: core.Pod) -> Iterator[None]:
        """Wraps the controller's deletion of a pod: its end, which the cache shows later, is no failure.

        If the deletion certainly failed, a later end counts again. After a timeout it may have succeeded.
        """
        metadata = pod.metadata
        self._deleting.add(metadata.uid)
        try:
            yield
        except ApiError as error:
            if error.not_done or not isinstance(error, DeadlineExceeded | Unavailable):
                self._deleting.discard(metadata.uid)
            raise
        finally:
            cached = self._dependents.cache.get(metadata.namespace, metadata.name)
            if cached is None or cached.metadata.uid != metadata.uid or not is_active(cached):
                # No event will discard it: the cache has shown the end already.
                self._deleting.discard(metadata.uid)

    def _owner_changed(self, old: WorkloadObject | None, new: WorkloadObject | None) -> None:
        if old is None or self._context.is_standby:
            return
        if new is None:
            self._states.pop(old.metadata.uid, None)
        elif new.spec.template != old.spec.template:
            self._states[new.metadata.uid] = NONE

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if not (self._dependents.owners or self._deleting):
            return
        if old is None or not is_active(old) or (new is not None and is_active(new)):
            return
        if old.metadata.uid in self._deleting:
            self._deleting.discard(old.metadata.uid)
            return
        # A master that follows cannot tell the leader's deletions from failures.
        owner = None if self._context.is_standby else self._dependents.owner_of(old)
        if owner is not None:
            self._ended(owner, new if new is not None else old)

    def _ended(self, owner: WorkloadObject, pod: core.Pod) -> None:
        """Counts the pod if it has ended early, and records an event when the owner begins to wait."""
        node = self._nodes.get("", pod.spec.nodeName) if pod.spec.nodeName else None
        if not backoff.ended_early(pod, node, self._clock.wall_ns()):
            return
        before = self.of(owner)
        cause = backoff.cause_of(pod, node)
        after = backoff.after_early_end(before, self._wanted(owner), cause, self._clock.monotonic_ns())
        self._states[owner.metadata.uid] = after
        if after.round > before.round:
            self._recorder.record(owner, "Warning", backoff.REASON, backoff.message_of(after.cause))
