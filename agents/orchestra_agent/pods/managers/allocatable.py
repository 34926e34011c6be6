"""Tracks the node's allocatable resources, and how much of them its pods request."""

from collections.abc import Callable, Container, Mapping

from orchestra.base.log import get_logger
from orchestra.objects.pods.resources import amount_of, is_extended
from orchestra.objects.pods.static_pods import PROXY_UID_PREFIX
from orchestra_agent.node import facts
from orchestra_agent.pod_model.lifecycle.resize import NodeResources
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import ResourceLimits, Runtime, RuntimeFailure

log = get_logger("agent")


class Allocatable:
    """The node's capacity minus the resources that are reserved for the system.

    Raises: OrchestraError if more is reserved than the node has.
    """

    def __init__(
        self, capacity: Mapping[str, str], reserved: Mapping[str, str], registry: PodRegistry
    ) -> None:
        self.capacity = dict(capacity)
        # The allocatable resources by name: as quantities such as "4Gi", and as numbers (CPU in millicores).
        self.quantities = facts.allocatable(capacity, reserved)
        self.amounts = {name: amount_of(name, text) for name, text in self.quantities.items()}
        self._registry = registry
        # The resources of device plugins. Their manager admits pods itself, since it can wait for a plugin.
        self.device_resources: Callable[[], Container[str]] = frozenset

    def set_extended(self, amounts: Mapping[str, int]) -> None:
        """Replaces the extended resources by `amounts`, which users or controllers set in the Node status."""
        self.amounts = {name: amount for name, amount in self.amounts.items() if not is_extended(name)}
        self.amounts.update(amounts)

    def resources_for(self, uid: str) -> NodeResources:
        """Returns the allocatable resources, and how much of them all pods except the pod `uid` request."""
        if uid.startswith(PROXY_UID_PREFIX):
            # The proxy's pods are always admitted, because an empty NodeResources limits nothing. The loop
            # below does not count their requests either.
            return NodeResources()
        used = {"pods": 0}
        for worker in self._registry.active_workers():
            # A pod stops counting as soon as its deletion begins, so that its replacement can start.
            is_counted = not worker.state.deleted and not worker.state.is_complete
            if is_counted and worker.uid != uid and not worker.uid.startswith(PROXY_UID_PREFIX):
                used["pods"] += 1
                for name, amount in worker.resizer.requests.items():
                    used[name] = used.get(name, 0) + amount
        of_plugins = self.device_resources()
        return NodeResources(
            {name: each for name, each in self.amounts.items() if name not in of_plugins}, used
        )

    def retry_resizes(self) -> None:
        """Retries deferred resizes, after a pod has ended or was resized."""
        for worker in self._registry.active_workers():
            worker.resizer.retry_if_deferred()

    async def enforce(self, runtime: Runtime) -> None:
        """Limits all pods together to the allocatable memory, if the node has cgroups.

        It also sets the CPU weight of the pods' parent cgroup, in proportion to the allocatable CPU.
        """
        if runtime.cgroups.missing or not runtime.cgroups.version:
            log.warning(
                "this node does not enforce all resource limits of pods",
                control_groups=runtime.cgroups.version or "none", why=runtime.cgroups.missing,
            )  # fmt: skip
        try:
            await self.limit_memory(runtime, self.amounts["memory"])
        except RuntimeFailure as error:
            log.warning("cannot limit the pods to the node's allocatable memory", why=error)

    async def limit_memory(self, runtime: Runtime, limit: int) -> None:
        """Limits all pods to `limit` bytes, or to the allocatable memory if less. Raises: RuntimeFailure."""
        limits = ResourceLimits(cpu_request=self.amounts["cpu"], memory=min(limit, self.amounts["memory"]))
        # The empty name stands for the parent cgroup of all pods.
        await runtime.set_limits("", limits)
