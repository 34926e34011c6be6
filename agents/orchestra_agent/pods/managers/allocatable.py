"""The node's allocatable resources, and how much of them its pods have."""

from collections.abc import Mapping

from orchestra.base.log import get_logger
from orchestra.objects.pods.resources import amount_of, is_extended
from orchestra.objects.pods.static_pods import PROXY_UID
from orchestra_agent.node import facts
from orchestra_agent.pod_model.lifecycle.resize import NodeResources
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import ResourceLimits, Runtime, RuntimeFailure

log = get_logger("agent")


class Allocatable:
    """The node's capacity without what is reserved for the system. quantities, amounts: by resource name.

    Raises: OrchestraError when more is reserved than there is.
    """

    def __init__(
        self, capacity: Mapping[str, str], reserved: Mapping[str, str], registry: PodRegistry
    ) -> None:
        self.capacity = dict(capacity)
        self.quantities = facts.allocatable(capacity, reserved)
        self.amounts = {name: amount_of(name, text) for name, text in self.quantities.items()}
        self._registry = registry

    def set_extended(self, amounts: Mapping[str, int]) -> None:
        """Takes the extended resources from the Node object, where anybody may have written them."""
        self.amounts = {name: amount for name, amount in self.amounts.items() if not is_extended(name)}
        self.amounts.update(amounts)

    def resources_for(self, uid: str) -> NodeResources:
        """What is allocatable, and what other pods than this one have of it."""
        if uid.startswith(PROXY_UID):
            # The proxy comes without the scheduler, so it neither needs room nor takes a pod's.
            return NodeResources()
        used = {"pods": 0}
        for worker in self._registry.open():
            # A deleted pod no longer counts, so that its replacement can start.
            is_there = not worker.state.deleted and not worker.state.complete
            if is_there and worker.uid != uid and not worker.uid.startswith(PROXY_UID):
                used["pods"] += 1
                for name, amount in worker.resizing.requests.items():
                    used[name] = used.get(name, 0) + amount
        return NodeResources(self.amounts, used)

    def retry_resizes(self) -> None:
        """Retries resizes that wait for the resources of another pod, which has ended or was resized."""
        for worker in self._registry.open():
            worker.resizing.reconsider()

    async def enforce(self, runtime: Runtime) -> None:
        """Limits all pods together to the allocatable memory, where the node has control groups."""
        if runtime.cgroups.missing or not runtime.cgroups.version:
            log.warning(
                "this node does not enforce all resource limits of pods",
                control_groups=runtime.cgroups.version or "none", why=runtime.cgroups.missing,
            )  # fmt: skip
        try:
            await runtime.set_limits("", ResourceLimits(self.amounts["cpu"], 0, self.amounts["memory"]))
        except RuntimeFailure as error:
            log.warning("cannot limit the pods to the node's allocatable memory", why=error)
