"""Every kind of workload under long and short outages, with default settings.

The invariants: no ordinal, claim or Recreate workload runs twice, and within the default toleration no
original pod is deleted or restarted. More seeds: ./scripts/simulate --world outages --seeds 1..200
"""

from collections.abc import Awaitable, Callable
from functools import partial

from orchestra.objects.kinds import NODE
from orchestra.objects.pods.fencing import long_lease_of
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import apps, batch, meta
from tests.conformance import claims
from tests.conformance.place import message
from tests.simulation.cluster import builders, convergence
from tests.simulation.cluster.daemons import daemon_set
from tests.simulation.cluster.pods import ModelPod
from tests.simulation.cluster.scenes import pods, ready
from tests.simulation.cluster.state import Violation, is_active
from tests.simulation.cluster.world import World
from tests.unit.control.csi_objects import use_claims

# The node that all workloads prefer.
HOME = "n1"
# About the time after which pods move.
TURBULENT_SECONDS = 340.0
# The StatefulSets, and the Deployments that alone write to a claim, which must never run twice.
MOVABLE = ("set", "set-nfs", "writer-nfs", "sharer-nfs")
LOCAL = ("set-local", "writer-local")
# These may run twice only after the toleration.
SINGLE = ("recreate", "compose", "job", "bare")
APPS = ("web", *MOVABLE, *LOCAL, *SINGLE)


def workload(app: str) -> object:
    template = builders.template(app, deaf="true")
    template.spec.terminationGracePeriodSeconds = 30 if app in MOVABLE else 1
    term = template.spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution.add(weight=100)
    term.preference.matchFields.add(key="metadata.name", operator="In", values=[HOME])
    if app.endswith(("-nfs", "-local")):
        use_claims(template.spec, app)
        template.spec.containers[0].volumeMounts.add(name=app, mountPath="/data")
    metadata = meta.ObjectMeta(name=app, namespace="default")
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": app}}, "template": template}
    match app.partition("-")[0]:
        case "set":
            return apps.StatefulSet(metadata=metadata, spec=spec)
        case "job":
            template.spec.restartPolicy = "Never"
            return batch.Job(metadata=metadata, spec={"template": template, "backoffLimit": 0})
        case "bare":
            pod = builders.pod(app)
            pod.spec.CopyFrom(template.spec)
            return pod
        case "recreate":
            spec["strategy"] = {"type": "Recreate"}
        case "compose":
            template.metadata.labels[SERVICE_LABEL] = app
    return apps.Deployment(metadata=metadata, spec=spec)


class Workloads:
    """Starts the applications on HOME, and checks each start of a container."""

    def __init__(self, world: World, names: tuple[str, ...] = APPS) -> None:
        self._world = world
        self._names = names
        # The application of each container that has started since `begin`.
        self.started: list[str] = []
        self._originals: list[ModelPod] = []
        self._others_began = world.nodes[HOME].began
        for node in world.nodes.values():
            node.began = self._began

    async def begin(self) -> None:
        world = self._world
        # The pods exist before their claims, as when manifests are applied in alphabetical order.
        for each in (*map(workload, self._names), daemon_set("daemon"), builders.service("web")):
            await world.user.create(each)
        await world.sleep(1.0)
        for app in self._names:
            mode = "ReadWriteMany" if app == "sharer-nfs" else "ReadWriteOnce"
            if app.endswith("-local"):
                volume = claims.volume(app, HOME, hostPath={"path": "/data"})
            elif app.endswith("-nfs"):
                volume = claims.volume(app, nfs={"server": "nas", "path": "/data"}, accessModes=[mode])
            else:
                continue
            await world.user.create(message(volume))
            await world.user.create(
                message(claims.claim(app, mode=mode, storageClassName="", volumeName=app))
            )
        await world.until(lambda: [app for app in self._names if not ready(world, app)], 30.0)
        await world.sleep(10.0)
        assert {app: self.nodes_of(app) for app in self._names} == {app: [HOME] for app in self._names}
        self._originals = [pod for node in world.nodes.values() for pod in node.pods.values()]
        self.started.clear()

    def nodes_of(self, app: str) -> list[str]:
        """Where an application has processes, whatever the store says."""
        everywhere = (pod for node in self._world.nodes.values() for pod in node.pods.values())
        return [pod.node.name for pod in everywhere if pod.running and pod.pod.metadata.labels["app"] == app]

    def _began(self, pod: ModelPod, container: str, run: int) -> None:
        self._others_began(pod, container, run)
        app = pod.pod.metadata.labels["app"]
        self.started.append(app)
        if app in (*MOVABLE, *LOCAL) and self.nodes_of(app):
            self._world.fail(Violation(f"{app} runs twice: on {pod.node.name} and {self.nodes_of(app)}"))

    def check_intact(self) -> None:
        """No original pod was deleted or restarted, and only the stateless application got further pods."""
        for pod in self._originals:
            stored = self._world.state.by_uid(pod.pod.metadata.uid)
            if stored is None or not is_active(stored) or pod.running != {("main", 1)}:
                raise Violation(f"{pod.pod.metadata.name} was deleted or restarted")
        if early := set(self.started) - {"web"}:
            raise Violation(f"{sorted(early)} got a duplicate")

    async def recover(self, names: tuple[str, ...] = ()) -> None:
        """Waits until each application has exactly one pod, which is ready."""
        world = self._world

        def missing() -> list[str]:
            counts = {
                app: (len(pods(world, app)), ready(world, app), len(self.nodes_of(app)))
                for app in names or self._names
            }
            return [
                *convergence.nodes_not_ready(world),
                *(f"{app}: {each}" for app, each in counts.items() if each != (1, 1, 1)),
            ]

        await world.until(missing, 150.0, 0.5)


def witnesses(world: World, node: str = HOME) -> tuple[str, ...]:
    terms = long_lease_of(world.state.get(NODE, "", node))
    return terms.witnesses if terms else ()


def unplug(world: World, name: str = HOME, way: str = "both") -> None:
    """Drops the packets that a node sends ("up"), receives ("down"), or both."""
    node = world.nodes[name]
    for master in world.masters.nodes.values():
        world.network.cut(name, master.name, way)
    for other in node.peers.values():
        if way != "down":
            node.unreached.add(other.name)
        if way != "up":
            other.unreached.add(name)


def repair(world: World) -> None:
    world.network.cuts.clear()
    for node in world.nodes.values():
        node.unreached.clear()


async def no_network(world: World, seconds: float, way: str = "both") -> None:
    unplug(world, HOME, way)
    await world.sleep(seconds)
    repair(world)


async def frozen(world: World, seconds: float) -> None:
    process = world.nodes[HOME].process
    process.stopped = True
    await world.sleep(seconds)
    process.stopped = False


async def lossy(world: World, seconds: float) -> None:
    world.network.loss[HOME] = 0.2
    await world.sleep(seconds)
    world.network.loss.clear()


async def flapping(world: World, seconds: float) -> None:
    rng = world.chance(f"flaps/{world.now()}")
    end = world.now() + seconds
    while world.now() < end:
        await no_network(world, rng.uniform(4, 15))
        await world.sleep(rng.uniform(2, 25))


async def masters_off(world: World, seconds: float) -> None:
    for master in world.masters.nodes.values():
        master.kill()
    await world.sleep(seconds)
    await world.start_master()


async def masters_cut_off(world: World, seconds: float) -> None:
    for name in world.nodes:
        world.network.partition(name)
    await world.sleep(seconds)
    # The node with the pods is the last to return.
    for name in reversed(world.nodes):
        world.network.join(name)
        await world.sleep(20.0)


# Kubernetes keeps every pod through each of these.
HICCUPS: dict[str, Callable[[World], Awaitable[None]]] = {
    **{f"{seconds} s without network": partial(no_network, seconds=seconds) for seconds in (2, 10, 60, 200)},
    "sends nothing": partial(no_network, seconds=60, way="up"),
    "receives nothing": partial(no_network, seconds=60, way="down"),
    "frozen": partial(frozen, seconds=200),
    "20 % loss": partial(lossy, seconds=400),
    "flapping": partial(flapping, seconds=400),
    "masters off": partial(masters_off, seconds=600),
    "masters cut off": partial(masters_cut_off, seconds=600),
}


async def _random_fault(world: World, workloads: Workloads, rng) -> None:
    """Starts a fault, most often at a node with a StatefulSet's pod."""
    name = rng.choice([*world.nodes, *workloads.nodes_of("set") * 3])
    node = world.nodes[name]
    fault = rng.choice(
        ("unplug", "unplug", "no masters", "no masters", "one path", "agent", "power", "leader")
    )
    world.trace.say(f"fault: {fault} at {name}")
    match fault:
        case "unplug":
            unplug(world, name, rng.choice(("both", "up", "down")))
        case "no masters":
            for each in (name, *witnesses(world, name)[: rng.randrange(3)]):
                world.network.partition(each)
        case "one path":
            node.unreached.add(rng.choice(list(node.peers)))
        case "agent" | "power":
            await (node.kill_agent() if fault == "agent" else node.lose_power(silently=True))
            if rng.random() < 0.5:
                node.start_agent()
        case "leader":
            await world.end_master(kill=True)
            await world.sleep(rng.uniform(0, 60))
            await world.start_master()


async def turbulence(world: World, seconds: float = TURBULENT_SECONDS) -> None:
    """Random hiccups, and then overlapping faults that last for about `seconds`."""
    rng = world.chance("outages")
    await world.sleep(2.0)
    workloads = Workloads(world)
    await workloads.begin()
    for name in rng.sample(sorted(HICCUPS), 2):
        world.trace.say(f"hiccup: {name}")
        await HICCUPS[name](world)
        await workloads.recover()
        workloads.check_intact()
    for _ in range(2):
        for _ in range(rng.randint(1, 4)):
            await _random_fault(world, workloads, rng)
            await world.sleep(rng.choice((0, 20, 70, 200)) * rng.random())
        await world.sleep(seconds * rng.uniform(0.8, 1.2))
        repair(world)
        for node in world.nodes.values():
            if not node.agent_runs:
                node.start_agent()
        await workloads.recover(("web", "recreate", *MOVABLE, *LOCAL))


def made(seed: int) -> World:
    """A world for `turbulence`."""
    return World(seed, masters=3 if seed % 5 == 0 else 1, nodes=(3, 4, 3, 5, 2, 3)[seed % 6], skewed=True)
