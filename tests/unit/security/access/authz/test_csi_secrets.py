"""A node may read the Secrets that it passes to the CSI drivers of its pods, and no others."""

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, POD
from orchestra.security.access.authz.node_restriction import is_bound
from orchestra.security.auth.model import Attributes
from tests.unit.control.csi_objects import claim, csi_volume, pod
from tests.unit.control.rig import scheduled_world
from tests.waiting import until


async def test_a_node_reads_only_the_node_secrets_of_its_own_pods_volumes() -> None:
    async with scheduled_world() as world:
        await world.join("n1")
        await world.join("n2")
        volume = csi_volume("data")
        source = volume.spec.persistentVolumeSource.csi
        for name in ("nodeStage", "nodePublish", "nodeExpand", "controllerPublish"):
            secret = getattr(source, f"{name}SecretRef")
            secret.namespace = "storage"
            secret.name = name.lower()
        # The pod on n2 has a claim that names the volume, but is not bound to it.
        thief = claim("thief")
        thief.spec.volumeName = "data"
        user = pod("user", "n1", "data")
        inline = user.spec.volumes.add(name="inline").volumeSource.csi
        inline.driver = source.driver
        inline.nodePublishSecretRef.name = "inline"
        for obj in (volume, claim("data"), thief, user, pod("other", "n2", "thief")):
            await world.objects.create(obj)
        await world.until(
            PERSISTENT_VOLUME_CLAIM, "default", "data", lambda found: found.status.phase == "Bound"
        )
        await until(lambda: world.informers.of(POD).get("default", "other"))

        def readable(node: str) -> set[str]:
            names = ("nodestage", "nodepublish", "nodeexpand", "controllerpublish", "inline")
            requests = [
                Attributes("get", "", "secrets", namespace, name)
                for namespace in ("default", "storage")
                for name in names
            ]
            return {
                f"{each.namespace}/{each.name}"
                for each in requests
                if is_bound(world.informers.of, node, each)
            }

        assert readable("n1") == {
            "storage/nodestage",
            "storage/nodepublish",
            "storage/nodeexpand",
            "default/inline",
        }
        assert readable("n2") == set()
