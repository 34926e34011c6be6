"""Warns of pods that a NetworkPolicy selects, but that already run on a node that cannot enforce it."""

import asyncio
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.objects.kinds import NETWORK_POLICY, NODE, POD
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED, why_no_policies
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.pb import core, networking
from orchestra.store.informer import BY_NODE, latest

# Events expire after an hour, so the warnings are repeated.
_REPEAT_NS: Final = 1800 * NS_PER_SECOND


class UnenforcedPoliciesReconciler:
    """Records a Warning event for each such pod and policy. Its keys are the names of nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._now_ns = context.clock.monotonic_ns
        self._recorder = context.recorder("network-policy-controller")
        self._policies = context.informers.of(NETWORK_POLICY)
        self._pods = context.informers.of(POD)
        self._nodes = context.informers.of(NODE)
        self.informers = (self._policies, self._pods, self._nodes)
        self._selections = PolicySelections()
        # The ready nodes that cannot enforce policies, each with the reason.
        self._unable: dict[str, str] = {}
        # For each of them: when its warnings are repeated, and the uids of the objects that have got one.
        self._warned: dict[str, tuple[int, set[str]]] = {}
        self._nodes.subscribe(self._node_changed)
        self._policies.subscribe(self._policy_changed)
        self._pods.subscribe(self._pod_changed)

    def all_keys(self) -> list[str]:
        """The nodes that cannot enforce policies, if there are policies."""
        return list(self._unable) if self._policies else []

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        why = why_no_policies(new) if new is not None and is_ready(new) else ""
        if not why:
            self._unable.pop(name, None)
            self._warned.pop(name, None)
        elif self._unable.get(name) != why:
            self._unable[name] = why
            if self._policies:
                self.queue.add(name)

    def _policy_changed(
        self, old: networking.NetworkPolicy | None, new: networking.NetworkPolicy | None
    ) -> None:
        self._selections.policy_changed(old, new)
        for name in self._unable:
            self.queue.add(name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if self._policies and new is not None and new.spec.nodeName in self._unable:
            self.queue.add(new.spec.nodeName)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Warns of the selected pods on one node."""
        now_ns = self._now_ns()
        repeat_ns, warned = self._warned.pop(key, (now_ns, set()))
        if repeat_ns <= now_ns:
            repeat_ns = now_ns + _REPEAT_NS
            warned = set()
        if not (why := self._unable.get(key)):
            return DONE
        for pod in self._pods.by_index(BY_NODE, key):
            if pod.status.podIP and pod.status.phase not in FINISHED:
                self._warn(pod, why, warned)
                await asyncio.sleep(0)
        if not warned:
            return DONE
        self._warned[key] = repeat_ns, warned
        return requeue_at(repeat_ns, now_ns, cooldown_ns=NS_PER_SECOND)

    def _warn(self, pod: core.Pod, why: str, warned: set[str]) -> None:
        where = f'pod "{pod.metadata.name}" on node "{pod.spec.nodeName}"'
        for name in self._selections.of(pod):
            policy = self._policies.get(pod.metadata.namespace, name)
            for obj in (pod, policy):
                if obj is not None and obj.metadata.uid not in warned:
                    warned.add(obj.metadata.uid)
                    message = f'NetworkPolicy "{name}" is not enforced for {where}: {why}'
                    self._recorder.record(obj, "Warning", POLICY_NOT_ENFORCED, message)
