"""CSI volumes under faults: the real controller, hub and protocol, with a simulated attacher and mounts.

The invariants: a volume for one node is never attached to two, a container starts only with its volume
attached, and no volume is detached under a node that uses it. In the end, exactly the volumes of the running
pods are attached.

More seeds: ./scripts/simulate --world attachments --seeds 1..200
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from orchestra.base.errors import ApiError
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import NODE, POD, VOLUME_ATTACHMENT, Kind
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.volumes import claim_names, csi
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, meta, storage
from orchestra_agent.volumes.csi.context import VolumesInUse
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.node import Node
from tests.simulation.cluster.pods import ModelPod
from tests.simulation.cluster.state import Violation, is_active, is_deleting
from tests.simulation.cluster.world import World
from tests.unit.control import csi_objects
from tests.unit.control.csi_objects import DRIVER

SETTINGS = ControllerSettings(node_lease_ms=6_000)
TURBULENT_SECONDS = 20.0
TICK_SECONDS = 0.1
FINALIZER = "external-attacher/disk-example-com"
# The handle of each claim's volume. The claim "alias" has a PersistentVolume of its own for another's volume.
HANDLES = {"fenced": "fenced", "plain": "plain", "shared": "shared", "alias": "fenced"}
SHARED = "shared"
APPS = ("fenced", "plain", SHARED)


def handle_of(pod: core.Pod) -> str:
    return HANDLES[claim_names(pod)[0]]


class Mounts:
    """A node's mounts. It follows the agent's side of the protocol with the agent's own catalog and list."""

    def __init__(self, node: Node) -> None:
        self._node = node
        # The handles in the agent's records, which are on its disk, and the mounted handles.
        self.recorded: set[str] = set()
        self.mounted: set[str] = set()
        # The pods that wait for their volume, each with the function that continues its start.
        self._waiting: dict[ModelPod, Callable[[], None]] = {}
        self._users: list[ModelPod] = []
        self._session: object = None
        self._process: object = None
        self._catalog = VolumeCatalog()
        self._in_use = VolumesInUse(lambda report: None)
        self._node_register = node.register
        self._node_apply_updates = node.apply_updates
        vars(node).update(register=self._register, apply_updates=self._apply_updates)
        node.set_up_volumes = self._waiting.__setitem__
        assert node.session is not None
        node.session.replace_stream()

    def _register(self) -> wire.Register:
        node = self._node
        assert node.session is not None
        assert node.process is not None
        if node.process is not self._process:
            self._process = node.process
            self.mounted.clear()
            node.process.start(self._tick(), "mounts")
        if node.session is not self._session:
            self._session = node.session
            self._catalog = VolumeCatalog()
            self._in_use = VolumesInUse(node.session.outbox.report_volumes_in_use)
            for handle in self.recorded:
                self._in_use.restore(csi.unique_name(DRIVER, handle))
        self._catalog.start_list()
        register = self._node_register()
        register.volumes_in_use.CopyFrom(self._in_use.start_session())
        return register

    async def _apply_updates(self, orders: wire.Orders) -> None:
        self._catalog.handle(orders)
        await self._node_apply_updates(orders)
        self._mount()

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_SECONDS + self._node.work_seconds(50))
            if self._node.session is self._session:
                self._mount()
                self._unmount()

    def _mount(self) -> None:
        for pod, proceed in list(self._waiting.items()):
            if pod.finished or pod.machine.state.deleted or pod.machine.state.failure:
                del self._waiting[pod]
                pod.abandon_sandbox()
            elif self._node.connected and self._catalog.is_current and self._may_mount(pod.pod):
                del self._waiting[pod]
                self.mounted.add(handle_of(pod.pod))
                self._users.append(pod)
                proceed()

    def _may_mount(self, pod: core.Pod) -> bool:
        handle = handle_of(pod)
        self.recorded.add(handle)
        if self._in_use.report(csi.unique_name(DRIVER, handle)) > self._catalog.volumes_in_use_stored:
            return False
        attachment = self._catalog.attachments.get(csi.attachment_name(DRIVER, handle, self._node.name))
        return not csi.why_not_mountable(attachment, pod)

    def _unmount(self) -> None:
        self._users = [pod for pod in self._users if not (pod.finished or pod.is_sandbox_closed)]
        needed = {handle_of(pod.pod) for pod in (*self._users, *self._waiting)}
        self.mounted &= {handle_of(pod.pod) for pod in self._users}
        for handle in sorted(self.recorded - needed):
            self.recorded.remove(handle)
            self._in_use.remove(csi.unique_name(DRIVER, handle))


class Storage:
    """A disk array with its external-attacher, which may be slow or fail, and the checks of the invariants."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = world.chance("attacher")
        # The longest time that a call of the driver takes, and the share of calls that fail.
        self.slowest_seconds = 0.2
        self.failures = 0.0
        # The pairs of a handle and a node that the array has connected.
        self.attached: set[tuple[str, str]] = set()
        self.mounts = {name: Mounts(node) for name, node in world.nodes.items()}
        self._others_saw = world.record.saw
        world.record.saw = self._saw
        self._others_began = world.nodes["n1"].began
        for node in world.nodes.values():
            node.began = self._container_began
        # The uids of the VolumeAttachments for which the attacher has no task yet.
        self._new: list[str] = []
        world.driver.start(self._run_attacher(), "attacher")

    def _saw(self, event: Any, kind: Kind, old: Any, new: Any) -> None:
        self._others_saw(event, kind, old, new)
        if kind is not VOLUME_ATTACHMENT:
            return
        if old is None:
            self._new.append(new.metadata.uid)
            handle, _ = _pair(new)
            nodes = [node for each, node in map(_pair, self._world.state.of(kind)) if each == handle]
            if handle != SHARED and len(nodes) > 1:
                raise Violation(f"the volume {handle} is attached twice: {nodes}")
        elif not is_deleting(old) and (new is None or is_deleting(new)):
            self._check_unused(old)

    def _check_unused(self, attachment: storage.VolumeAttachment) -> None:
        """Only a fenced attachment may be detached under a mount, and only after its pods have stopped."""
        handle, name = _pair(attachment)
        node = self._world.nodes[name]
        is_open = any(pod.running and handle_of(pod.pod) == handle for pod in node.pods.values())
        is_mounted = node.up and handle in self.mounts[name].mounted
        if is_open or (is_mounted and not csi.is_fenced(attachment) and node.connected):
            self._world.fail(Violation(f"the volume {handle} is detached while {name} uses it"))

    def _container_began(self, pod: ModelPod, container: str, run: int) -> None:
        self._others_began(pod, container, run)
        if (handle_of(pod.pod), pod.node.name) not in self.attached:
            self._world.fail(Violation(f"{pod.pod.metadata.name} starts without its volume"))

    async def _run_attacher(self) -> None:
        while True:
            await asyncio.sleep(TICK_SECONDS)
            while self._new:
                self._world.driver.start(self._serve(self._new.pop()), "attachment")

    async def _serve(self, uid: str) -> None:
        """Takes the attacher's steps for one VolumeAttachment, until that is gone."""
        while (attachment := self._world.state.by_uid(uid)) is not None:
            # Under faults a request may fail, with or without its effect.
            with contextlib.suppress(ApiError):
                await self._step(attachment)
            await asyncio.sleep(TICK_SECONDS)

    async def _step(self, attachment: storage.VolumeAttachment) -> None:
        async def write(change: Callable[[storage.VolumeAttachment], object], subresource: str = "") -> None:
            name = attachment.metadata.name
            uid = attachment.metadata.uid
            await self._world.user.anywhere(
                lambda objects: objects.mutate(
                    VOLUME_ATTACHMENT, "", name, change, subresource=subresource, uid=uid
                ),
                write=True,
            )

        if not attachment.metadata.finalizers:
            await write(lambda live: live.metadata.MergeFrom(meta.ObjectMeta(finalizers=[FINALIZER])))
            return
        if attachment.status.attached and not is_deleting(attachment):
            return
        await asyncio.sleep(self._rng.random() * self.slowest_seconds)
        has_failed = self._rng.random() < self.failures
        if is_deleting(attachment):
            if not has_failed:
                self._check_unused(attachment)
                self.attached.discard(_pair(attachment))
                await write(lambda live: live.metadata.ClearField("finalizers"))
            return
        # A call that fails may still have had its effect.
        if not has_failed or self._rng.random() < 0.5:
            self.attached.add(_pair(attachment))
        status = storage.VolumeAttachmentStatus(attached=not has_failed)
        if has_failed:
            status.attachError.message = "the array is busy"
        await write(lambda live: live.status.CopyFrom(status), "status")

    def missing(self) -> list[str]:
        """How the attachments differ from the volumes of the active pods."""
        state = self._world.state
        wanted = {(handle_of(pod), pod.spec.nodeName) for pod in state.of(POD) if is_active(pod)}

        def listed(names_of: Callable[[core.Node], list[str]]) -> set[tuple[str, str]]:
            return {
                (csi.split_unique_name(name)[1], node.metadata.name)
                for node in state.of(NODE)
                for name in names_of(node)
            }

        found = {
            "the array": self.attached,
            "the VolumeAttachments": set(map(_pair, state.of(VOLUME_ATTACHMENT))),
            "volumesInUse": listed(lambda node: list(node.status.volumesInUse)),
            "volumesAttached": listed(lambda node: [each.name for each in node.status.volumesAttached]),
        }
        return [
            f"{what}: {sorted(has)}, not {sorted(wanted)}" for what, has in found.items() if has != wanted
        ]


def _pair(attachment: storage.VolumeAttachment) -> tuple[str, str]:
    """Returns the handle and the node of an attachment."""
    return HANDLES[attachment.spec.source.persistentVolumeName], attachment.spec.nodeName


async def begin(world: World) -> Storage:
    """Creates the volumes and a ReplicaSet for each, and waits until all run."""
    array = Storage(world)
    for name, handle in HANDLES.items():
        mode = "ReadWriteMany" if name == SHARED else "ReadWriteOnce"
        await world.user.create(csi_objects.csi_volume(name, mode, handle))
        await world.user.create(csi_objects.claim(name, mode))
    for name in APPS:
        app = builders.replica_set(name, 2 if name == SHARED else 1, deaf="true")
        csi_objects.use_claims(app.spec.template.spec, name)
        if name == "fenced":
            app.spec.template.metadata.annotations[AT_MOST_ONE] = "true"
        await world.user.create(app)
    await world.converge()
    return array


async def delete_pod(world: World, pod: core.Pod, grace_seconds: int) -> None:
    """Deletes a pod as a user. Raises: ApiError."""
    world.invariants.rollouts.user_deleted.add(pod.metadata.uid)
    options = meta.DeleteOptions(gracePeriodSeconds=grace_seconds, preconditions={"uid": pod.metadata.uid})
    await world.user.delete(POD, "default", pod.metadata.name, options)


async def _use(world: World, array: Storage, end: float) -> None:
    """Starts and deletes pods, deletes Nodes, and changes how well the attacher works."""
    rng = world.chance("volumes")
    user = world.user
    while world.now() < end:
        draw = rng.random()
        node = rng.choice(sorted(world.nodes))
        pods = world.state.of(POD)
        with contextlib.suppress(ApiError):
            if draw < 0.35:
                # A pod that names its node competes for the volume, whatever the scheduler would do.
                pod = builders.pod(f"visitor-{rng.randrange(4)}", deaf="true")
                pod.spec.nodeName = node
                csi_objects.use_claims(pod.spec, rng.choice(sorted(HANDLES)))
                if rng.random() < 0.5:
                    pod.metadata.annotations[AT_MOST_ONE] = "true"
                await user.create(pod)
            elif draw < 0.8 and pods:
                await delete_pod(world, rng.choice(pods), grace_seconds=rng.choice((0, 2)))
            elif draw < 0.83:
                world.nodes[node].well_since = None
                await user.delete(NODE, "", node)
            else:
                array.slowest_seconds = rng.choice((0.0, 0.2, 4.0))
                array.failures = rng.choice((0.0, 0.0, 0.7))
        await world.sleep(rng.expovariate(3.0))


async def turbulence(world: World, seconds: float = TURBULENT_SECONDS) -> None:
    """Users and faults for a while, then time to converge, then idleness. Raises: Violation."""
    array = await begin(world)
    faults = Faults(world)
    rng = world.chance("pace")
    end = world.now() + seconds
    masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    user = world.driver.start(_use(world, array, end), "user")
    while world.now() < end:
        await world.sleep(rng.expovariate(1.0))
        await faults.act()
    await masters
    await user
    faults.heal()
    world.masters.heal()
    array.slowest_seconds = 0.2
    array.failures = 0.0
    await world.start_master()
    while visitors := [pod for pod in world.state.of(POD) if pod.metadata.name.startswith("visitor")]:
        with contextlib.suppress(ApiError):
            await delete_pod(world, rng.choice(visitors), grace_seconds=2)
        await world.sleep(0.25)
    await world.converge()
    await world.until(array.missing, 30.0, 0.25)
    await world.converge()
    await world.stay_quiet(5.0)


def made(seed: int) -> World:
    """A world for `turbulence`."""
    return World(seed, masters=3, nodes=3, skewed=True, settings=SETTINGS)
