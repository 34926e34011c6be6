"""Connects the node's long lease to its pods, its spawner and its network probes."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from orchestra.base.log import get_logger
from orchestra.objects.pods.fencing import LEASE_LOST
from orchestra_agent.masters.session.long_lease import best_candidates
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import LongLeaseState, Runtime

log = get_logger("agent.lease")

_MESSAGE = (
    "the node was cut off from the cluster until its lease expired, so the pod may be replaced elsewhere"
)


@dataclass(frozen=True, slots=True)
class AgentLeaseHost:
    """Implements `LeaseHost`."""

    node: str
    registry: PodRegistry
    runtime: Runtime
    network: NodeNetwork

    def pod_uids(self) -> Collection[str]:
        return [worker.uid for worker in self.registry.active_workers()]

    def candidates(self) -> Sequence[str]:
        prober = self.network.prober
        if prober is None or prober.transport is None:
            return ()
        topology = self.network.topology
        site = topology.node(self.node).site
        reachable = prober.nodes.intersection(topology.ready_nodes).difference(
            self.network.pods.rules.unreachable_nodes
        )
        return best_candidates(self.node, reachable, lambda name: topology.node(name).site != site)

    async def ask_witnesses(self, witnesses: Sequence[str]) -> bool:
        return await self.network.ask_witnesses(witnesses)

    async def enforce(self, state: LongLeaseState) -> None:
        await self.runtime.set_long_lease(state)

    async def stop_pod(self, uid: str) -> None:
        if (pod := self.registry.running_pod(uid)) is not None:
            log.warning(
                "the long lease has expired: stopping a pod",
                pod=f"{pod.metadata.namespace}/{pod.metadata.name}",
            )
        await self.registry.tell_by_uid(uid, events.PodFailed(LEASE_LOST, _MESSAGE))
