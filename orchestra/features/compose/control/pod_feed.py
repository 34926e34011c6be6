"""Sends every agent a summary of each Compose pod that is bound to a node."""

from collections.abc import Collection

from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.features.compose.networks.pods import compose_pod_of, is_compose_pod, networks_in
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


def _encode_update(pod: agent.ComposePod, *, removed: bool = False) -> bytes:
    order = agent.Order(object=agent.OrderedObject(compose_pod=pod), removed=removed)
    return agent.Orders(orders=[order]).SerializeToString()


class ComposePodFeed:
    def __init__(self, rounds: Rounds) -> None:
        self._rounds = rounds
        # By uid.
        self._pods: dict[str, agent.ComposePod] = {}

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Call it before the pod is sent to its node."""
        uid = ""
        if new is not None and new.spec.nodeName and is_compose_pod(new):
            uid = new.metadata.uid
            summary = self._pods[uid] = compose_pod_of(new)
            revision = int(new.metadata.resourceVersion)
            self._rounds.put(("compose pod", uid), _encode_update(summary), revision, summary.namespace)
        if old is not None and old.metadata.uid != uid:
            self._remove(old.metadata.uid)

    def _remove(self, uid: str) -> None:
        if self._pods.pop(uid, None) is not None:
            self._rounds.remove(("compose pod", uid), _encode_update(agent.ComposePod(uid=uid), removed=True))

    def nodes_granting(self, labels: Collection[str]) -> set[str]:
        """Returns the nodes that run a pod on one of the networks that these label keys stand for."""
        networks = networks_in(labels)
        pods = self._pods.values() if networks else ()
        return {pod.node for pod in pods if pod.addresses and any(each in networks for each in pod.networks)}
