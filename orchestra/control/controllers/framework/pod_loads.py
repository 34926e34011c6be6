"""The latest CPU and memory usage ("load") of the pods that HorizontalPodAutoscalers scale.

This takes the place of Kubernetes' metrics-server. An autoscaler *follows* the pods whose usage it needs. The
hub asks each agent to measure the followed pods on its node, and stores the reports here. The data is only in
the leader's memory.

A *key* identifies an autoscaler: it is the key in the autoscaling controller's work queue.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# Agents are asked for a report every 15 s, so a measurement is still valid if one report is late.
EXPIRY_NS: Final = 40 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class PodLoad:
    """One measurement of a pod."""

    # The leader's wall time when the report arrived. The measurement is treated as taken at this time.
    at_ns: int
    # The length of the window over which the CPU usage is averaged.
    window_ns: int
    # For each running container, by name: (CPU in millicores, memory working set in bytes).
    containers: Mapping[str, tuple[int, int]]


@dataclass(slots=True)
class _FollowedPod:
    node: str
    # The autoscalers that follow the pod, in the order in which they began to. Never empty.
    keys: list[Hashable]
    load: PodLoad | None = None
    # When `load` becomes too old to use, on the monotonic clock.
    expires_ns: int = 0


class PodLoads:
    """The followed pods, each with its latest measurement only."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # By pod uid.
        self._pods: dict[str, _FollowedPod] = {}
        # The uids of the followed pods, by autoscaler and by node name.
        self._by_key: dict[Hashable, set[str]] = {}
        self._by_node: dict[str, set[str]] = {}
        self._handlers: list[Callable[[Hashable], None]] = []
        # A callback that the hub installs. It gets the name of a node whose followed pods changed.
        self.on_followed: Callable[[str], None] = lambda node: None

    # -- for autoscalers -------------------------------------------------------------------------------

    def follow(self, key: Hashable, pods: Iterable[core.Pod]) -> None:
        """Replaces the set of pods that an autoscaler follows. Pods without a node are ignored.

        Pass no pods to forget the autoscaler.
        """
        node_by_uid = {pod.metadata.uid: pod.spec.nodeName for pod in pods if pod.spec.nodeName}
        previous_uids = self._by_key.pop(key, set())
        if node_by_uid:
            self._by_key[key] = set(node_by_uid)
        changed_nodes: set[str] = set()
        for uid in previous_uids - node_by_uid.keys():
            followed = self._pods[uid]
            followed.keys.remove(key)
            if not followed.keys:
                del self._pods[uid]
                self._by_node[followed.node].remove(uid)
                if not self._by_node[followed.node]:
                    del self._by_node[followed.node]
                changed_nodes.add(followed.node)
        for uid in node_by_uid.keys() - previous_uids:
            if uid not in self._pods:
                self._pods[uid] = _FollowedPod(node_by_uid[uid], [])
                self._by_node.setdefault(node_by_uid[uid], set()).add(uid)
                changed_nodes.add(node_by_uid[uid])
            self._pods[uid].keys.append(key)
        for node in sorted(changed_nodes):
            self.on_followed(node)

    def load_of(self, uid: str) -> PodLoad | None:
        """Returns a followed pod's measurement, or None if it has none yet or the last one has expired."""
        followed = self._pods.get(uid)
        if followed is None or self._clock.monotonic_ns() >= followed.expires_ns:
            return None
        return followed.load

    def subscribe(self, handler: Callable[[Hashable], None]) -> None:
        """Calls `handler` with an autoscaler's key when it should look at its pods without delay.

        That is when a report measures one of them that had no valid measurement, or flags that a pod's CPU or
        memory usage has risen sharply. The agent decides what counts as sharp.
        """
        self._handlers.append(handler)

    # -- for the server to which the agents connect ----------------------------------------------------

    def followed_on(self, node: str) -> Set[str]:
        """Returns the uids of the pods that a node's agent should measure."""
        return self._by_node.get(node, frozenset())

    def followers(self, node: str, uid: str) -> Sequence[Hashable]:
        """Returns the keys of the autoscalers that follow a pod, or none if the pod is not on this node."""
        followed = self._pods.get(uid)
        return followed.keys if followed is not None and followed.node == node else ()

    def pods_of(self, key: Hashable) -> dict[str, list[str]]:
        """Returns the uids of the pods that an autoscaler follows, by node."""
        pods: dict[str, list[str]] = {}
        for uid in sorted(self._by_key.get(key, ())):
            pods.setdefault(self._pods[uid].node, []).append(uid)
        return pods

    def record_report(self, node: str, report: agent.LoadReport) -> None:
        """Stores an agent's measurements. Pods that are not followed, or not on its node, are ignored."""
        at_ns = self._clock.wall_ns()
        expires_ns = self._clock.monotonic_ns() + EXPIRY_NS
        # The uids of the pods in whose usage the agent has detected a sharp rise.
        risen = set(report.risen)
        # A dict, so that each autoscaler is notified once, and in a deterministic order.
        keys_to_notify: dict[Hashable, None] = {}
        for pod in report.pods:
            followed = self._pods.get(pod.uid)
            if followed is None or followed.node != node:
                continue
            containers = {
                each.name: (max(0, each.usage.cpu_millis), max(0, each.usage.memory_bytes))
                for each in pod.containers
            }
            if containers and (pod.uid in risen or self.load_of(pod.uid) is None):
                keys_to_notify.update(dict.fromkeys(followed.keys))
            followed.load = PodLoad(at_ns, pod.window_ms * NS_PER_MS, containers) if containers else None
            followed.expires_ns = expires_ns
        for key in keys_to_notify:
            for handler in self._handlers:
                handler(key)

    def forget(self, node: str) -> None:
        """Drops the measurements of a node whose agent has disconnected."""
        for uid in self.followed_on(node):
            self._pods[uid].load = None
