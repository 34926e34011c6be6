"""Claims and volumes under faults: the real binder, scheduler and provisioner, with disks in memory."""

import asyncio
import contextlib
from collections import Counter
from typing import Any

from orchestra.base.errors import ApiError
from orchestra.objects import volumes
from orchestra.objects.kinds import DEPLOYMENT, NODE, Kind
from orchestra.objects.kinds import PERSISTENT_VOLUME as PV
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM as PVC
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.provisioner import VolumeProvisioner
from tests.conformance import claims
from tests.conformance.place import message
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.node import Node
from tests.simulation.cluster.state import Violation, is_deleting
from tests.simulation.cluster.world import World

CLAIMS_MAX = 10


class Disk:
    """A node's folders, and a provisioner for each of its agents. given_up: the claims that users deleted."""

    def __init__(self, world: World, node: Node, given_up: set[str]) -> None:
        self.folders: set[str] = set()
        self._world, self._node, self._given_up = world, node, given_up
        self._catalog = VolumeCatalog()
        self._agent: Any = None
        self._node_register, self._node_orders = node.register, node.apply_updates
        vars(node).update(register=self._register, apply_updates=self._orders)
        assert node.session is not None
        node.session.replace_stream()

    def _register(self) -> wire.Register:
        node = self._node
        assert node.session is not None
        assert node.process is not None
        if node.session is not self._agent:
            self._catalog.is_current = False
            self._agent, self._catalog = node.session, VolumeCatalog()
            provisioner = VolumeProvisioner(node.name, self._catalog, self, node.session.outbox.report_volume)
            node.process.start(provisioner.run(), "provisioner")
        self._catalog.start_list()
        return self._node_register()

    async def _orders(self, orders: wire.Orders) -> None:
        self._catalog.handle(orders)
        await self._node_orders(orders)

    async def provide(self, volume: Any) -> bool:
        if volumes.PROVIDED not in volume.metadata.annotations:
            self.folders.add(volume.metadata.name)
        await asyncio.sleep(self._node.work_seconds(20))
        return False

    async def erase(self, volume: Any) -> None:
        claim = volume.spec.claimRef
        is_asked = claim.name in self._given_up and volume.spec.storageClassName == "erased"
        if not is_asked or self._world.state.by_uid(claim.uid) is not None:
            self._world.fail(Violation(f"the data of {claim.name} was deleted unasked"))
        self.folders.discard(volume.metadata.name)
        await asyncio.sleep(self._node.work_seconds(200))


class Storage:
    """What users do with claims, and what has to hold of them."""

    def __init__(self, world: World) -> None:
        self._world, self._state, self._rng = world, world.state, world.chance("storage")
        self._given_up: set[str] = set()
        self._made = 0
        self._disks = {name: Disk(world, node, self._given_up) for name, node in world.nodes.items()}
        self._others_saw, world.record.saw = world.record.saw, self._saw

    def _saw(self, event: Any, kind: Kind, old: Any, new: Any) -> None:
        self._others_saw(event, kind, old, new)
        for claim in self._state.of(PVC) if kind in (PV, PVC) else ():
            volume = self._state.get(PV, "", claim.spec.volumeName)
            if claim.spec.volumeName and (volume is None or not volumes.are_bound(claim, volume)):
                raise Violation(f"the volume of {claim.metadata.name} is gone or bound twice")

    async def begin(self) -> None:
        """Classes, declared volumes, and a volume from a saved manifest, whose claim this store never had."""
        made = [
            claims.storage_class("erased", allowVolumeExpansion=True),
            claims.storage_class("retained", reclaimPolicy="Retain"),
            *(claims.volume(f"disk-{n}", f"n{n % 3 + 1}", local={"path": "/d"}) for n in range(CLAIMS_MAX)),
        ]
        saved = message(claims.volume("saved", "n1", local={"path": "volumes/saved/data"}))
        saved.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
        saved.spec.persistentVolumeReclaimPolicy = "Delete"
        saved.spec.claimRef.namespace = saved.spec.claimRef.name = saved.spec.claimRef.uid = "earlier"
        for obj in (*map(message, made), saved):
            await self._world.user.create(obj)
        await asyncio.gather(*(self._add(name) for name in ("", "", "", "erased")))

    async def _add(self, storage_class: str) -> None:
        self._made += 1
        name = f"app-{self._made}"
        await self._world.user.create(message(claims.claim(name, storageClassName=storage_class)))
        app = builders.deployment(name, self._rng.randint(1, 2))
        app.spec.template.spec.containers[0].ClearField("resources")
        app.spec.template.spec.volumes.add(name="data").volumeSource.persistentVolumeClaim.claimName = name
        await self._world.user.create(app)

    async def act(self) -> None:
        """Adds, grows or deletes a claim, or takes a node out of the cluster for a while."""
        user, draw, name = self._world.user, self._rng.random(), f"app-{self._rng.randint(1, self._made)}"

        def grow(claim: Any) -> None:
            claim.spec.resources.requests["storage"].string = "5Mi"

        # Under faults a request may fail, with or without its effect.
        with contextlib.suppress(ApiError):
            if draw < 0.4 and self._made < CLAIMS_MAX:
                await self._add(self._rng.choice(("", "erased", "erased", "retained")))
            elif draw < 0.7:
                await user.mutate(PVC, "default", name, grow)
            elif draw < 0.9:
                self._given_up.add(name)
                await user.delete(PVC, "default", name)
                await user.delete(DEPLOYMENT, "default", name)
            else:
                node = self._world.nodes[self._rng.choice(sorted(self._disks))]
                await node.lose_power(silently=False)
                await user.delete(NODE, "", node.name)

    async def finish(self) -> None:
        """Deletes the Deployments of deleted claims, where a fault has prevented that."""
        while left := [each for each in self._state.of(DEPLOYMENT) if each.metadata.name in self._given_up]:
            with contextlib.suppress(ApiError):
                await self._world.user.delete(DEPLOYMENT, "default", left[0].metadata.name)
            await self._world.sleep(0.1)

    def missing(self) -> list[str]:
        """How claims, volumes and disks differ from what users have asked for."""
        state, found = self._state, self._state.of(PV)
        counts = Counter(volume.spec.claimRef.uid for volume in found)
        said = [
            f"{claim.metadata.name} is bound twice"
            for claim in state.of(PVC)
            if counts[claim.metadata.uid] > 1
        ]
        for claim in state.of(PVC):
            if is_deleting(claim) or (
                claim.spec.volumeName and claim.status.capacity != claim.spec.resources.requests
            ):
                said.append(f"{claim.metadata.name} is not settled")
        for volume in found:
            if volume.spec.storageClassName == "erased" and state.by_uid(volume.spec.claimRef.uid) is None:
                said.append(f"the data of {volume.spec.claimRef.name} is not erased")
        for node, disk in self._disks.items():
            if disk.folders != {volume.metadata.name for volume in found if volumes.node_of(volume) == node}:
                said.append(f"{node} has the folders {sorted(disk.folders)}")
        return said + self._astray()

    def _astray(self) -> list[str]:
        places = {
            volume.spec.claimRef.name: volume.spec.nodeAffinity.required.nodeSelectorTerms[0]
            .matchFields[0]
            .values
            for volume in self._state.of(PV)
        }
        return [
            f"{each.pod.metadata.name} runs on {name}, away from its data"
            for name, node in self._world.nodes.items()
            for each in node.pods.values()
            if places.get(volumes.claim_names(each.pod)[0]) != [name]
        ]


async def story(world: World, seconds: float = 12.0) -> None:
    """Users and faults for a while. Raises: Violation."""
    storage, faults, rng = Storage(world), Faults(world), world.chance("storage pace")
    await storage.begin()
    end = world.now() + seconds
    of_masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    while world.now() < end:
        await (faults.act() if rng.random() < 0.35 else storage.act())
        await world.sleep(rng.expovariate(4.0))
    await of_masters
    faults.heal()
    world.masters.heal()
    await world.start_master()
    await storage.finish()
    await world.until(storage.missing, 90.0, 0.25)
    await world.converge()
    await world.until(storage.missing, 30.0, 0.25)
    await world.stay_quiet(5.0)
