"""Has a CSI driver expand a published volume, and records the outcome in the claim.

That happens before a pod starts, and while pods run.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import Code
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import storage_bytes
from orchestra.pb import core, storage
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.volumes.csi import expansion_plan
from orchestra_agent.volumes.csi.api_writes import change_object
from orchestra_agent.volumes.csi.context import RETRY_MS, CsiContext, operation, timed
from orchestra_agent.volumes.csi.credentials import read_secret
from orchestra_agent.volumes.csi.driver import CALL_SECONDS, Driver, DriverError, node_service
from orchestra_agent.volumes.csi.expansion_plan import Expansion, plan_expansion
from orchestra_agent.volumes.csi.specs import Capability, VolumeSpec, volume_capability
from orchestra_agent.volumes.csi.state import NodeVolume
from orchestra_agent.volumes.failures import VolumeFailure

# With these codes, a driver says that the volume can never get the size.
_INFEASIBLE_CODES: Final = (Code.INVALID_ARGUMENT, Code.OUT_OF_RANGE, Code.NOT_FOUND)


class VolumeExpander:
    """Expands one volume."""

    def __init__(self, context: CsiContext, volume: NodeVolume) -> None:
        self._context = context
        self._volume = volume
        # The size that the driver has refused because the volume is in use. It is tried again for a new pod.
        self._refused_size = 0
        # Whether the last attempt has ended with a final error.
        self._has_failed = False

    async def run_while_published(self) -> None:
        """Expands the volume whenever its claim asks for that. Returns when the volume has no pods."""
        volume = self._volume
        backoff = Backoff(*RETRY_MS)
        while volume.publications:
            await self._context.wait_until(lambda: not volume.publications or self._due_online())
            async with volume.lock:
                due = self._due_online()
                if due is None:
                    continue
                pod, spec, expansion = due
                try:
                    with operation("NodeExpandVolume.NodeExpandVolume", spec.target.name):
                        await self.expand_if_due(pod, spec)
                except VolumeFailure as error:
                    self._context.agent.record(pod, "Warning", "VolumeResizeFailed", str(error))
                    has_succeeded = False
                else:
                    has_succeeded = True
                    backoff.reset()
            # After a success, the catalog still has the old claim for a moment. After a failure, the resizer
            # may hand the same size back at once, which must not shorten the back-off.
            await self._context.wait_until(
                partial(self._has_changed, expansion, counts_absence=has_succeeded), backoff.next_ms() / 1000
            )

    def _has_changed(self, attempted: Expansion, *, counts_absence: bool) -> bool:
        due = self._due_online()
        if due is None:
            return counts_absence or not self._volume.publications
        return due[2] != attempted

    def _due_online(self) -> tuple[core.Pod, VolumeSpec, Expansion] | None:
        """Returns an expansion that is due, with a running pod through whose mount it can be done."""
        for publication in self._volume.publications.values():
            pod = publication.pod
            if pod is None or not publication.is_ready or publication.is_released:
                continue
            spec = self._context.spec_of(self._volume, publication.target, pod)
            expansion = None if spec is None else self._planned(spec)
            if spec is not None and expansion is not None and expansion.size != self._refused_size:
                return pod, spec, expansion
        return None

    def _objects(
        self, spec: VolumeSpec
    ) -> tuple[storage.PersistentVolumeClaim, storage.PersistentVolume] | None:
        catalog = self._context.catalog
        volume = None if spec.target.is_inline else catalog.volumes.get(spec.target.name)
        if volume is None:
            return None
        claim = catalog.claims.get((volume.spec.claimRef.namespace, volume.spec.claimRef.name))
        return None if claim is None else (claim, volume)

    def _planned(self, spec: VolumeSpec) -> Expansion | None:
        """Returns the expansion that is due by the catalog, if the driver can do it through this mount."""
        driver = self._context.drivers.get(spec.driver)
        objects = self._objects(spec)
        can_expand = driver is not None and Capability.EXPAND_VOLUME in driver.capabilities
        if objects is None or not can_expand or spec.is_read_only:
            return None
        return plan_expansion(*objects, self._volume.size)

    async def expand_if_due(self, pod: core.Pod, spec: VolumeSpec) -> None:
        """Expands the published volume if its claim asks for that. The caller holds the volume's lock.

        Raises: VolumeFailure, ApiError.
        """
        objects = self._objects(spec)
        if objects is None:
            return
        claim, persistent_volume = objects
        volume = self._volume
        volume.size = volume.size or storage_bytes(claim.status.capacity)
        if self._planned(spec) is None:
            return
        driver = self._context.driver(spec.driver)
        claim = await self._change_claim(claim, expansion_plan.mark_in_progress)
        # The stored claim may be newer than the catalog's.
        expansion = plan_expansion(claim, persistent_volume, volume.size)
        if expansion is None:
            return
        try:
            with timed("volume_fs_resize", volume):
                await self._call(driver, spec, expansion.size)
        except DriverError as error:
            await self._record_failure(claim, expansion, error)
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            # The driver cannot expand a volume that is in use. The pod may use it at its old size.
            self._refused_size = expansion.size
            return
        self._has_failed = False
        volume.size = expansion.size
        if expansion.updates_claim:
            await self._change_claim(claim, partial(expansion_plan.mark_finished, size=expansion.size))
        agent = self._context.agent
        message = f'MountVolume.NodeExpandVolume succeeded for volume "{spec.target.name}" {agent.node}'
        for subject in (pod, claim):
            agent.record(subject, "Normal", "FileSystemResizeSuccessful", message)

    async def _call(self, driver: Driver, spec: VolumeSpec, size: int) -> None:
        request = csi.NodeExpandVolumeRequest(
            volume_id=spec.handle,
            volume_path=spec.target.path,
            capacity_range=csi.CapacityRange(required_bytes=size),
            # The kubelet passes this path also to a driver that does not stage.
            staging_target_path=self._volume.staging_path or spec.staging_path,
            volume_capability=volume_capability(spec, driver.capabilities),
            secrets=await read_secret(self._context.agent, spec.expand_secret),
        )
        async with node_service(driver.endpoint) as node:
            await node.NodeExpandVolume(request, timeout=CALL_SECONDS)

    async def _record_failure(
        self, claim: storage.PersistentVolumeClaim, expansion: Expansion, error: DriverError
    ) -> None:
        if not error.is_final or not expansion.updates_claim:
            return
        # A user who changes the claim's size after an error wants the resizer to try that size.
        wants_other_size = self._has_failed and expansion.requested_size != expansion.size
        self._has_failed = True
        mark = partial(
            expansion_plan.mark_failed,
            why=str(error),
            now_ns=self._context.agent.clock.wall_ns(),
            is_infeasible=error.code in _INFEASIBLE_CODES or wants_other_size,
        )
        await self._change_claim(claim, mark)

    async def _change_claim(
        self, claim: storage.PersistentVolumeClaim, change: Callable[[storage.PersistentVolumeClaim], None]
    ) -> storage.PersistentVolumeClaim:
        metadata = claim.metadata
        return await change_object(
            self._context.agent,
            PERSISTENT_VOLUME_CLAIM,
            metadata.namespace,
            metadata.name,
            change,
            subresource="status",
        )
