"""A test's own CSI driver on the node n1 of a shared cluster, and manifests that use it."""

import asyncio
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import EVENT, NODE, POD, VOLUME_ATTACHMENT
from orchestra.objects.volumes.csi import attachment_name
from tests.conformance.claims import claim, volume
from tests.conformance.place import Manifest, Place, is_running, message, pod, shell
from tests.csi_driver import CsiDriver
from tests.waiting import until

NODE_NAME = "n1"
# A program that ends at once when its pod is deleted.
IDLE = "trap exit TERM; sleep infinity & wait"


@dataclass(frozen=True, slots=True)
class Rig:
    """The driver and the PersistentVolume are named after the test's namespace. The volume's handle is "disk"."""

    place: Place
    driver: CsiDriver

    @property
    def name(self) -> str:
        return self.place.namespace

    @property
    def data_dir(self) -> Path:
        return self.place.cluster.data_dir / NODE_NAME

    async def declare(self, **spec: Any) -> None:
        """Creates the CSIDriver. By default its volumes need no attachment."""
        spec = {"attachRequired": False, **spec}
        await self.place.create(
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "CSIDriver",
                "metadata": {"name": self.name},
                "spec": spec,
            }
        )

    async def add_volume(
        self, source: Manifest | None = None, mode: str = "ReadWriteOnce", **spec: Any
    ) -> None:
        """Creates the PersistentVolume, and the claim "data" for it."""
        csi = {"driver": self.name, "volumeHandle": "disk", **(source or {})}
        shared = {key: spec[key] for key in ("volumeMode", "storageClassName") if key in spec}
        await self.place.create(
            volume(self.name, csi=csi, accessModes=[mode], **spec),
            claim(mode=mode, volumeName=self.name, **{"storageClassName": "", **shared}),
        )

    def pod(self, name: str, script: str = IDLE, source: Manifest | None = None, **spec: Any) -> Manifest:
        """A pod that has the claim, or another source, at /data."""
        source = source or {"persistentVolumeClaim": {"claimName": "data"}}
        container = shell(script, volumeMounts=[{"name": "data", "mountPath": "/data"}])
        spec = {
            "volumes": [{"name": "data", **source}],
            "nodeName": NODE_NAME,
            "restartPolicy": "Never",
            **spec,
        }
        return pod(name, container, **spec)

    async def run(self, name: str, script: str = IDLE, **spec: Any) -> Any:
        """Creates a pod, and waits until it runs."""
        await self.place.create(self.pod(name, script, **spec))
        return await self.place.until(POD, name, is_running)

    async def remove(self, *names: str) -> None:
        """Deletes pods, and waits until they are gone."""
        await asyncio.gather(*(self.place.delete(POD, name) for name in names))
        for name in names:
            await self.place.gone(POD, name)

    async def event(self, reason: str, text: str, about: str = "") -> None:
        """Waits for an Event. `about` is the name of its object."""

        def matches(event: Any) -> bool:
            return (
                event.reason == reason and text in event.message and about in ("", event.involvedObject.name)
            )

        await self.place.until_all(EVENT, lambda events: any(map(matches, events)))

    async def until_clean(self) -> None:
        """Waits until nothing of any CSI volume is left on the node."""

        def leftovers() -> list[str]:
            patterns = (
                "csi/*",
                "kubelet/pods/*/*/kubernetes.io~csi",
                "kubelet/plugins/kubernetes.io/csi/*/*/*.json",
                "kubelet/plugins/kubernetes.io/csi/volumeDevices/*/data",
            )
            return [
                str(path) for pattern in patterns for path in self.data_dir.glob(pattern)
            ] + self.driver.mounts()

        await until(leftovers, lambda found: not found)

    @property
    def attachment(self) -> str:
        return attachment_name(self.name, "disk", NODE_NAME)

    async def set_attachment(self, **status: Any) -> None:
        """Does what an external-attacher does, once the VolumeAttachment exists."""
        await self.place.until(VOLUME_ATTACHMENT, self.attachment, lambda _: True)
        await self.place.patch(VOLUME_ATTACHMENT, self.attachment, {"status": status}, "status")

    async def is_in_use(self) -> bool:
        """Whether the Node lists the volume in status.volumesInUse."""
        node = await self.place.get(NODE, NODE_NAME)
        return f"kubernetes.io/csi/{self.name}^disk" in node.status.volumesInUse


async def new_rig(cluster: LocalCluster, client: Client, storage: Path) -> Rig:
    """Creates a namespace, and a driver that is not started yet."""
    name = f"csi-{uuid.uuid4().hex[:8]}"
    await client.create(message({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}))
    driver = CsiDriver(name, storage, kubelet=cluster.data_dir / NODE_NAME / "kubelet", node_id="machine-1")
    return Rig(Place(client, cluster, name), driver)
