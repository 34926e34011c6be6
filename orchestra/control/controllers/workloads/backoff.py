"""Delays the replacement of pods that end soon after their creation, so that a workload does not loop.

A `PodBackoff` watches a controller's pods, and keeps a `BackoffState` for each workload (the *owner*), in
memory only. The rules are in `plans/backoff.py`. A pod is *active* until it *ends*, that is, until it
finishes or its deletion begins. It ends *early* if it is less than 10 s old then, unless its node became not
ready after the pod was created. The *cause* is a text that says why it ended. A replacement that has to wait
is *held*.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.plans.pods import is_active
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.backoff import NO_BACKOFF, BackoffState
from orchestra.objects.kinds import NODE
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.times import ns_of
from orchestra.pb import core


class PodBackoff:
    """The back-off states of all workloads of one kind.

    Unlike in Kubernetes, a workload that backs off gets a status condition with the reason BackOff. A new
    leader restores the state from that condition. A change of the owner's pod template resets its state.
    `desired_replicas` returns how many pods an owner should have.
    """

    def __init__(
        self,
        context: ControllerContext,
        dependents: Dependents[WorkloadObject, core.Pod],
        desired_replicas: Callable[[Any], int],
        recorder: Recorder,
    ) -> None:
        self._nodes = context.informers.of(NODE)
        self._context = context
        self._clock = context.clock
        self._dependents = dependents
        self._desired_replicas = desired_replicas
        self._recorder = recorder
        # By the owner's uid.
        self._states: dict[str, BackoffState] = {}
        # The uids of active pods that the controller itself is deleting. Their end is not a failure.
        self._deleting: set[str] = set()
        dependents.owners.subscribe(self._owner_changed)
        dependents.cache.subscribe(self._pod_changed)

    def state_of(self, owner: WorkloadObject) -> BackoffState:
        """Returns the current state of an owner. The back-off of an owner with zero replicas is reset.

        A reconcile takes its plan and its next time from one result, since a wait may end between two calls.
        """
        uid = owner.metadata.uid
        now_ns = self._clock.monotonic_ns()
        condition = next((c for c in owner.status.conditions if c.reason == backoff.REASON), None)
        state = self._states.get(uid)
        if state is None:
            if condition is None:
                return NO_BACKOFF
            age_ns = self._clock.wall_ns() - ns_of(condition.lastTransitionTime)
            state = backoff.restored_state(age_ns, backoff.cause_from_message(condition.message), now_ns)
        state = backoff.state_at(state, now_ns) if self._desired_replicas(owner) else NO_BACKOFF
        if state is NO_BACKOFF and condition is None:
            self._states.pop(uid, None)
        else:
            # While the condition exists, even NO_BACKOFF is stored. Otherwise the next call would restore the
            # back-off from the condition.
            self._states[uid] = state
        return state

    def set_held(self, owner: WorkloadObject, planned_from: BackoffState, count: int) -> None:
        """Sets how many replacement pods are held. After a scale-down, fewer replacements are needed.

        Does nothing if the number has changed since `planned_from`, because `count` is then outdated.
        """
        state = self._states.get(owner.metadata.uid)
        if state is not None and state.held == planned_from.held != count:
            self._states[owner.metadata.uid] = replace(state, held=count)

    @contextmanager
    def intentional_deletion(self, pod: core.Pod) -> Iterator[None]:
        """Wraps the controller's own deletion of a pod, so that the pod's end does not count as a failure.

        If the deletion certainly failed, a later end of the pod counts again. After a timeout the deletion
        may have succeeded, so the pod stays exempt.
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
                # The cache already shows the pod's end, so no later event would remove the uid.
                self._deleting.discard(metadata.uid)

    def _owner_changed(self, old: WorkloadObject | None, new: WorkloadObject | None) -> None:
        if old is None or self._context.is_standby:
            return
        if new is None:
            self._states.pop(old.metadata.uid, None)
        elif new.spec.template != old.spec.template:
            self._states[new.metadata.uid] = NO_BACKOFF

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if len(self._dependents.owners) == 0 and not self._deleting:
            return
        if old is None or not is_active(old) or (new is not None and is_active(new)):
            return
        if old.metadata.uid in self._deleting:
            self._deleting.discard(old.metadata.uid)
            return
        # A standby master cannot distinguish the leader's deletions from failures.
        owner = None if self._context.is_standby else self._dependents.owner_of(old)
        if owner is not None:
            self._count_ended_pod(owner, new if new is not None else old)

    def _count_ended_pod(self, owner: WorkloadObject, pod: core.Pod) -> None:
        """Counts the pod if it has ended early, and records an event when the owner begins to wait."""
        node = self._nodes.get("", pod.spec.nodeName) if pod.spec.nodeName else None
        if not backoff.has_ended_early(pod, node, self._clock.wall_ns()):
            return
        before = self.state_of(owner)
        cause = backoff.cause_of(pod, node)
        after = backoff.after_early_end(
            before, self._desired_replicas(owner), cause, self._clock.monotonic_ns()
        )
        self._states[owner.metadata.uid] = after
        if after.round > before.round:
            self._recorder.record(owner, "Warning", backoff.REASON, backoff.message_of(after.cause))
