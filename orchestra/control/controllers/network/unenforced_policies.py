"""Records warnings about NetworkPolicies that are not enforced for a running pod.

An agent that cannot enforce policies reports that in PoliciesEnforced, a Node condition of Orchestra's own.
This controller finds the pods that a policy selects and that already run on such a node, and records a
Warning event on both the pod and the policy.
"""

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
from orchestra.informers import BY_NODE, latest
from orchestra.objects.kinds import NETWORK_POLICY, NODE, POD
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED, why_no_policies
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.pb import core, networking

# Events expire after an hour, so the warnings are repeated.
_REPEAT_INTERVAL_NS: Final = 1800 * NS_PER_SECOND


class UnenforcedPoliciesReconciler:
    """Warns about the pods of each node that cannot enforce policies. The keys are the names of nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._now_ns = context.clock.monotonic_ns
        self._recorder = context.recorder("network-policy-controller")
        self._policies = context.informers.of(NETWORK_POLICY)
        self._pods = context.informers.of(POD)
        self._nodes = context.informers.of(NODE)
        self.informers = (self._policies, self._pods, self._nodes)
        self._policy_index = PolicySelections()
        # The ready nodes that cannot enforce policies, each with the reason.
        self._unenforcing_nodes: dict[str, str] = {}
        # By node name: (a monotonic time, the uids of the pods and policies that have had a warning). At that
        # time the set is emptied, so that the warnings are repeated.
        self._warned: dict[str, tuple[int, set[str]]] = {}
        self._nodes.subscribe(self._node_changed)
        self._policies.subscribe(self._policy_changed)
        self._pods.subscribe(self._pod_changed)

    def all_keys(self) -> list[str]:
        return list(self._unenforcing_nodes) if len(self._policies) > 0 else []

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        why = why_no_policies(new) if new is not None and is_ready(new) else ""
        if not why:
            self._unenforcing_nodes.pop(name, None)
            self._warned.pop(name, None)
        elif self._unenforcing_nodes.get(name) != why:
            self._unenforcing_nodes[name] = why
            if len(self._policies) > 0:
                self.queue.add(name)

    def _policy_changed(
        self, old: networking.NetworkPolicy | None, new: networking.NetworkPolicy | None
    ) -> None:
        self._policy_index.policy_changed(old, new)
        for name in self._unenforcing_nodes:
            self.queue.add(name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if len(self._policies) > 0 and new is not None and new.spec.nodeName in self._unenforcing_nodes:
            self.queue.add(new.spec.nodeName)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Warns about the pods on one node that a policy selects."""
        now_ns = self._now_ns()
        repeat_at_ns, warned = self._warned.pop(key, (now_ns, set()))
        if repeat_at_ns <= now_ns:
            repeat_at_ns = now_ns + _REPEAT_INTERVAL_NS
            warned = set()
        if not (why := self._unenforcing_nodes.get(key)):
            return DONE
        for pod in self._pods.by_index(BY_NODE, key):
            if pod.status.podIP and pod.status.phase not in FINISHED:
                self._warn(pod, why, warned)
                await asyncio.sleep(0)
        if not warned:
            return DONE
        self._warned[key] = repeat_at_ns, warned
        # Run again at `repeat_at_ns`. Changes of pods may queue the node earlier, but at most once a second.
        return requeue_at(repeat_at_ns, now_ns, cooldown_ns=NS_PER_SECOND)

    def _warn(self, pod: core.Pod, why: str, warned: set[str]) -> None:
        where = f'pod "{pod.metadata.name}" on node "{pod.spec.nodeName}"'
        for name in self._policy_index.policy_names(pod):
            policy = self._policies.get(pod.metadata.namespace, name)
            for obj in (pod, policy):
                if obj is not None and obj.metadata.uid not in warned:
                    warned.add(obj.metadata.uid)
                    message = f'NetworkPolicy "{name}" is not enforced for {where}: {why}'
                    self._recorder.record(obj, "Warning", POLICY_NOT_ENFORCED, message)
