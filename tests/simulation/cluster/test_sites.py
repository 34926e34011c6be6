"""A site that is cut off keeps its pods, a dead node is replaced as usual, and no at-most-one pod runs twice."""

import gc
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.framework.sites import Sites as LeaderSites
from orchestra.objects.kinds import NODE
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from orchestra.objects.pods.fencing import AT_MOST_ONE, SITE_LEASE, site_lease_of
from tests.seeds import seeds
from tests.simulation.cluster import builders
from tests.simulation.cluster.node import RESTART_SECONDS
from tests.simulation.cluster.scenes import new_version, pods, ready, wants
from tests.simulation.cluster.sites import Sites
from tests.simulation.cluster.state import is_ready
from tests.simulation.cluster.world import World

CUT_TIMEOUT = 200
SETTINGS = ControllerSettings(site_cut_timeout_ms=CUT_TIMEOUT * 1000)
ONE_MASTER = {"cloud": ("m1", "n1"), "home": ("n2", "n3")}
QUORUM_AT_HOME = {"cloud": ("m1", "n1"), "home": ("m2", "m3", "n2", "n3")}
QUORUM_IN_CLOUD = {"cloud": ("m1", "m2", "n1"), "home": ("m3", "n2", "n3")}
Story = Callable[[World, Sites], Awaitable[None]]


def play(story: Story, machines: Mapping[str, Sequence[str]] = ONE_MASTER, seed: int = 1) -> None:
    names = [name for each in machines.values() for name in each]
    masters = sum(name.startswith("m") for name in names)
    gc.collect()
    world = World(seed, masters=masters, nodes=len(names) - masters, skewed=True, settings=SETTINGS)
    sites = Sites(world, machines)

    async def scenario(world: World) -> None:
        await settle(world)
        await story(world, sites)
        # The invariants are checked periodically.
        await world.sleep(1.0)

    try:
        world.play(scenario)
    except Exception as error:
        raise AssertionError(f"seed {seed}: {error}\n\n{world.trace.tail()}\n\n{error}") from error


async def settle(world: World) -> None:
    """Waits until each node has a site lease with its neighbors as witnesses."""

    def missing() -> list[str]:
        names = []
        for node in world.nodes.values():
            neighbors = sum(each.site == node.site for each in world.nodes.values()) - 1
            held = node.session.registration.site_lease if node.session else None
            if held is None or len(held.witnesses) != min(neighbors, 2):
                names.append(f"a site lease of {node.name}")
        return names

    await world.until(missing, 150.0, 0.5)


async def deploy(world: World, app: str, site: str, *, replicas: int = 1, single: bool = False) -> None:
    """Starts a Deployment that prefers a site."""
    made = builders.deployment(app, replicas)
    if single:
        made.spec.strategy.type = "Recreate"
        made.spec.template.metadata.annotations[AT_MOST_ONE] = "true"
    affinity = made.spec.template.spec.affinity.nodeAffinity
    term = affinity.preferredDuringSchedulingIgnoredDuringExecution.add(weight=100)
    term.preference.matchExpressions.add(key=SITE_LABEL, operator="In", values=[site])
    await world.user.create(made)
    await world.until(wants(lambda: ready(world, app) == replicas, f"the pods of {app}"), 20.0)
    assert {world.nodes[pod.spec.nodeName].site for pod in pods(world, app)} == {site}


def running(world: World, app: str = "") -> set[tuple[str, str, tuple[object, ...]]]:
    """The node, the name and the container runs of each running pod."""
    return {
        (node.name, pod.pod.metadata.name, tuple(pod.running))
        for node in world.nodes.values()
        for pod in node.pods.values()
        if pod.running and app in ("", pod.pod.metadata.labels["app"])
    }


def reason(world: World, node: str) -> str:
    return next(
        each.reason for each in world.state.get(NODE, "", node).status.conditions if each.type == "Ready"
    )


def has_moved(world: World, app: str, node: str) -> Callable[[], list[str]]:
    def is_elsewhere() -> bool:
        return any(is_ready(pod) and pod.spec.nodeName != node for pod in pods(world, app))

    return wants(is_elsewhere, f"a ready pod of {app} that is not on {node}")


async def lead_at(world: World, names: Sequence[str]) -> None:
    for _ in range(30):
        leader = world.masters.leader()
        if leader is not None and leader.name in names:
            await world.sleep(15.0)
            return
        await world.end_master(kill=True)
        await world.sleep(3.0)
        await world.start_master()
    raise AssertionError(f"none of {names} was elected")


@pytest.mark.parametrize(
    ("machines", "site", "leader_site"),
    [
        pytest.param(ONE_MASTER, "home", "cloud", id="one master"),
        pytest.param(
            QUORUM_AT_HOME, "cloud", "cloud", id="the leader loses the quorum", marks=pytest.mark.exhaustive
        ),
        pytest.param(QUORUM_IN_CLOUD, "home", "home", id="with witnesses", marks=pytest.mark.exhaustive),
    ],
)
@pytest.mark.parametrize("seed", seeds(1))
def test_a_cut_restarts_nothing(
    machines: Mapping[str, Sequence[str]], site: str, leader_site: str, seed: int
):
    async def story(world: World, sites: Sites) -> None:
        await lead_at(world, machines[leader_site])
        await deploy(world, "web", site, replicas=2)
        await deploy(world, "db", site, single=True)
        before = running(world)
        cut_nodes = [name for name in machines[site] if name in world.nodes]
        sites.cut(site)
        await world.until(wants(lambda: len(running(world, "web")) == 4, "temporary replicas"), 20.0)
        await world.sleep(15.0)
        assert {reason(world, name) for name in cut_nodes} == {"SiteCutOff"}
        assert (ready(world, "web"), ready(world, "db")) == (2, 0)
        # The leader changes, and the agent of the at-most-one pod restarts.
        await world.end_master(kill=True)
        await world.start_master()
        node = world.nodes[pods(world, "db")[0].spec.nodeName]
        await node.kill_agent()
        await world.sleep(45.0)
        node.start_agent()
        await world.sleep(5.0)
        assert before < running(world)
        # The nodes return one by one.
        for name in reversed(cut_nodes):
            world.network.join(name)
            await world.sleep(6.0)
        sites.repair()
        await world.converge()
        assert running(world) == before

    play(story, machines, seed)


@pytest.mark.parametrize("fault", [pytest.param("power", marks=pytest.mark.exhaustive), "cable"])
def test_one_dead_node_with_a_live_neighbor_is_replaced_as_fast_as_in_one_site(fault: str) -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "db", "home", single=True)
        await deploy(world, "web", "home", replicas=2)
        name = pods(world, "db")[0].spec.nodeName
        assert name in {pod.spec.nodeName for pod in pods(world, "web")}
        # An agent that has just started does not know whether its predecessor has answered as a witness.
        await world.sleep(95.0)
        began = world.now()
        if fault == "power":
            await world.nodes[name].lose_power(silently=True)
        else:
            sites.unplug(name)
        await world.until(
            wants(lambda: sum(p.spec.nodeName != name for p in pods(world, "web")) == 2, "replicas"), 4.5
        )
        await world.until(has_moved(world, "db", name), 40.0)
        assert 35.0 < world.now() - began < 38.0

    play(story)


@pytest.mark.exhaustive
def test_a_site_that_stays_away_is_replaced_after_the_timeout() -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "db", "home", single=True)
        await deploy(world, "web", "home")
        original = pods(world, "db")[0].spec.nodeName
        before = running(world)
        sites.cut("home")
        await world.sleep(CUT_TIMEOUT)
        assert before < running(world)
        await world.until(has_moved(world, "db", original), 60.0)
        assert [pod.spec.nodeName for pod in pods(world, "web")] == ["n1"]
        assert reason(world, original) == "NodeStatusUnknown"
        sites.repair()
        await world.converge()

    play(story)


@pytest.mark.parametrize("declaration", ["taint", "deletion"])
@pytest.mark.exhaustive
def test_an_administrator_ends_the_wait_for_a_dead_site(declaration: str) -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "db", "home", single=True)
        name = pods(world, "db")[0].spec.nodeName
        for each in ("n2", "n3"):
            await world.nodes[each].lose_power(silently=True)
        await world.sleep(20.0)
        if declaration == "taint":
            await world.user.mutate(
                NODE,
                "",
                name,
                lambda live: live.spec.taints.add(key=OUT_OF_SERVICE_TAINT, effect="NoExecute"),
            )
        else:
            await world.user.delete(NODE, "", name)
        await world.until(has_moved(world, "db", name), 2.0 if declaration == "taint" else 35.0)

    play(story)


@pytest.mark.parametrize("witness_returns", [True, False], ids=["witness", "timeout"])
@pytest.mark.exhaustive
def test_lowering_the_lease_during_a_cut_runs_no_pod_twice(witness_returns: bool) -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "db", "home", single=True)
        name = pods(world, "db")[0].spec.nodeName
        sites.cut("home")
        world.masters.controller_settings = replace(SETTINGS, node_lease_ms=3000)
        await world.end_master(kill=True)
        await world.start_master()
        if witness_returns:
            await world.sleep(15.0)
            world.network.join("n2" if name == "n3" else "n3")
        await world.until(has_moved(world, "db", name), CUT_TIMEOUT + 60.0, 0.5)

    play(story)


def test_a_rollout_finishes_during_a_cut() -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "web", "home", replicas=2)
        sites.cut("home")
        await world.sleep(20.0)
        await new_version(world, "web", 2)

        def is_done() -> bool:
            return [pod.metadata.annotations["version"] for pod in pods(world, "web")] == ["2", "2"]

        await world.until(wants(is_done, "only the new version"), 10.0)
        sites.repair()
        await world.converge()

    play(story)


def test_site_leases_end_when_the_cluster_has_one_site_again() -> None:
    async def story(world: World, sites: Sites) -> None:
        await world.nodes["n1"].lose_power(silently=False)
        await world.user.delete(NODE, "", "n1")

        def remaining() -> list[str]:
            return [
                node.metadata.name for node in world.state.of(NODE) if SITE_LEASE in node.metadata.annotations
            ]

        await world.until(remaining, 25.0)
        assert all(world.nodes[name].session.registration.site_lease is None for name in ("n2", "n3"))

    play(story)


async def random_faults(world: World, sites: Sites, rounds: int) -> None:
    """Overlaps cuts with the faults of single machines. `Sites` fails the run if the pod ever runs twice."""
    await deploy(world, "db", "home", single=True)
    chance = world.chance("sites")
    for _ in range(rounds):
        for _ in range(4):
            placed = [pod.spec.nodeName for pod in pods(world, "db") if pod.spec.nodeName]
            node = world.nodes[chance.choice([*placed, *placed, *world.nodes])]
            fault = chance.choice(("site", "site", "cable", "session", "agent", "master", "join", "join"))
            world.trace.say(f"next: {fault} at {node.name}")
            if fault == "site":
                sites.cut(node.site)
            elif fault == "cable":
                sites.unplug(node.name)
            elif fault == "session":
                world.network.partition(node.name)
            elif fault == "agent":
                await node.kill_agent()
                await world.sleep(chance.uniform(0.0, 20.0))
                node.start_agent()
            elif fault == "master":
                await world.end_master(kill=True)
                world.masters.boot_all()
            else:
                world.network.join(chance.choice(list(world.nodes)))
            await world.sleep(chance.uniform(0.0, 12.0) ** 2)
        sites.repair()
        await world.until(wants(lambda: ready(world, "db") == 1, "one pod again"), 150.0, 0.5)
        await settle(world)
        assert all(site_lease_of(node) for node in world.state.of(NODE))
    await world.converge()


@pytest.mark.parametrize(
    ("machines", "rounds"),
    [
        (ONE_MASTER, 6),
        ({"cloud": ("m1", "n1"), "home": ("n2", "n3", "n4", "n5")}, 4),
        (QUORUM_IN_CLOUD, 2),
    ],
)
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.exhaustive
def test_an_at_most_one_pod_never_runs_twice(machines: Mapping[str, Sequence[str]], rounds: int, seed: int):
    play(lambda world, sites: random_faults(world, sites, rounds), machines, seed)


@pytest.mark.exhaustive
def test_a_leader_that_ignores_site_leases_would_run_a_pod_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "db", "home", single=True)
        name = pods(world, "db")[0].spec.nodeName
        sites.cut("home")
        await world.sleep(40.0)
        # Only the witness returns. The pod's own node has renewed its lease until now.
        world.network.join("n2" if name == "n3" else "n3")
        await world.until(has_moved(world, "db", name), 140.0)

    play(story)
    monkeypatch.setattr(LeaderSites, "hold", lambda self, node, lost_at_ns: None)
    monkeypatch.setattr(LeaderSites, "self_renewal_ns", lambda self, name, lost_at_ns: 0)
    with pytest.raises(AssertionError, match="two pods of db run at the same time"):
        play(story)


@pytest.mark.exhaustive
def test_an_agent_that_restarts_as_the_cut_begins_keeps_its_pods() -> None:
    async def story(world: World, sites: Sites) -> None:
        await deploy(world, "web", "home", replicas=2)
        before = running(world)
        await world.nodes["n2"].stop_agent()
        sites.cut("home")
        world.nodes["n2"].start_agent()
        await world.sleep(RESTART_SECONDS + 20.0)
        sites.repair()
        await world.converge()
        assert running(world) == before

    play(story)
