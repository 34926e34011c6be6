"""What the pods of autoscalers use, as their agents have last reported it.

Autoscalers say which pods they need, and the agents' hub passes that on and brings the measurements. Like
the liveness of nodes, all this is only in the leader's memory.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# Agents are asked every 15 s, so that a measurement outlasts one late report.
EXPIRY_NS: Final = 40 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class PodLoad:
    """One measurement of a pod."""

    # The master's wall clock at the end of the window.
    at_ns: int
    # The time over which the cpu's usage is the mean.
    window_ns: int
    # The running containers by name: cpu in millicores, and memory (the working set) in bytes.
    containers: Mapping[str, tuple[int, int]]


@dataclass(slots=True)
class _Followed:
    node: str
    # The autoscalers that need the pod, in the order in which they came.
    keys: list[Hashable]
    load: PodLoad | None = None
    # By the monotonic clock.
    expires_ns: int = 0


class PodLoads:
    """The followed pods and their measurements. Bound: one measurement for each followed pod."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._pods: dict[str, _Followed] = {}
        self._by_key: dict[Hashable, set[str]] = {}
        self._by_node: dict[str, set[str]] = {}
        self._handlers: list[Callable[[Hashable], None]] = []
        # The hub sets this. It is called with a node whose followed pods have changed.
        self.on_followed: Callable[[str], None] = lambda node: None

    # -- for autoscalers -------------------------------------------------------------------------------

    def follow(self, key: Hashable, pods: Iterable[core.Pod]) -> None:
        """Sets the pods that one autoscaler needs, and without any ends that. A pod needs a node to count."""
        nodes = {pod.metadata.uid: pod.spec.nodeName for pod in pods if pod.spec.nodeName}
        before = self._by_key.pop(key, set())
        if nodes:
            self._by_key[key] = set(nodes)
        changed: set[str] = set()
        for uid in before - nodes.keys():
            followed = self._pods[uid]
            followed.keys.remove(key)
            if not followed.keys:
                del self._pods[uid]
                self._by_node[followed.node].remove(uid)
                if not self._by_node[followed.node]:
                    del self._by_node[followed.node]
                changed.add(followed.node)
        for uid in nodes.keys() - before:
            if uid not in self._pods:
                self._pods[uid] = _Followed(nodes[uid], [])
                self._by_node.setdefault(nodes[uid], set()).add(uid)
                changed.add(nodes[uid])
            self._pods[uid].keys.append(key)
        for node in sorted(changed):
            self.on_followed(node)

    def of(self, uid: str) -> PodLoad | None:
        """A followed pod's current measurement. A new pod has none, nor has one on a silent or lost node."""
        followed = self._pods.get(uid)
        if followed is None or self._clock.monotonic_ns() >= followed.expires_ns:
            return None
        return followed.load

    def subscribe(self, handler: Callable[[Hashable], None]) -> None:
        """Calls a handler with a key when one of its pods has a first measurement or a sharp rise."""
        self._handlers.append(handler)

    # -- for the hub -----------------------------------------------------------------------------------

    def followed_on(self, node: str) -> Set[str]:
        """The uids of the pods that a node's agent is to measure."""
        return self._by_node.get(node, frozenset())

    def followers(self, node: str, uid: str) -> Sequence[Hashable]:
        """The keys of the autoscalers that follow a pod. There are none unless it is on this node."""
        followed = self._pods.get(uid)
        return followed.keys if followed is not None and followed.node == node else ()

    def pods_of(self, key: Hashable) -> dict[str, list[str]]:
        """The uids of an autoscaler's pods, by node."""
        pods: dict[str, list[str]] = {}
        for uid in sorted(self._by_key.get(key, ())):
            pods.setdefault(self._pods[uid].node, []).append(uid)
        return pods

    def take(self, node: str, report: agent.LoadReport) -> None:
        """Keeps what an agent reports about the followed pods of its own node, and ignores the rest."""
        at_ns = self._clock.wall_ns()
        expires_ns = self._clock.monotonic_ns() + EXPIRY_NS
        risen = set(report.risen)
        news: dict[Hashable, None] = {}
        for pod in report.pods:
            followed = self._pods.get(pod.uid)
            if followed is None or followed.node != node:
                continue
            containers = {
                each.name: (max(0, each.usage.cpu_millis), max(0, each.usage.memory_bytes))
                for each in pod.containers
            }
            if containers and (pod.uid in risen or self.of(pod.uid) is None):
                news.update(dict.fromkeys(followed.keys))
            followed.load = PodLoad(at_ns, pod.window_ms * NS_PER_MS, containers) if containers else None
            followed.expires_ns = expires_ns
        for key in news:
            for handler in self._handlers:
                handler(key)

    def forget(self, node: str) -> None:
        """Drops the measurements of a node whose agent has gone."""
        for uid in self.followed_on(node):
            self._pods[uid].load = None
