"""With default settings a hiccup destroys nothing, and a dead node's pods move without running twice."""

import pytest

from orchestra.control.controllers.framework import long_leases
from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from tests.seeds import seeds
from tests.simulation.cluster import outages
from tests.simulation.cluster.outages import (
    HICCUPS,
    HOME,
    LOCAL,
    MOVABLE,
    Workloads,
    repair,
    unplug,
    witnesses,
)
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.sites import Sites
from tests.simulation.cluster.world import Failed, World, simulate
from tests.simulation.worlds import OUTAGES, play


def run(story, names=outages.APPS, nodes=3, **options):
    async def scenario(world):
        workloads = Workloads(world, names)
        await workloads.begin()
        await story(world, workloads)

    simulate(1, scenario, nodes=nodes, skewed=True, **options)


def has_moved(workloads, *names):
    return lambda: [app for app in names if not set(workloads.nodes_of(app)) - {HOME}]


async def declare_dead(world):
    await world.user.mutate(
        NODE, "", HOME, lambda live: live.spec.taints.add(key=OUT_OF_SERVICE_TAINT, effect="NoExecute")
    )


BETWEEN_OTHERS = ("10 s without network", "60 s without network")


@pytest.mark.parametrize(
    ("hiccup", "nodes"),
    [
        *((name, 3) for name in HICCUPS if name not in BETWEEN_OTHERS),
        *(pytest.param(name, 3, marks=pytest.mark.exhaustive) for name in BETWEEN_OTHERS),
        ("200 s without network", 2),
        pytest.param("masters off", 2, marks=pytest.mark.exhaustive),
        ("masters cut off", 1),
    ],
)
def test_a_hiccup_destroys_nothing(hiccup, nodes):
    async def story(world, workloads):
        await HICCUPS[hiccup](world)
        await workloads.recover()
        workloads.check_intact()
        # However often the node was lost, the second temporary replica has stayed.
        assert len(workloads.started) <= 2

    run(story, nodes=nodes)


async def stays_away(world, workloads, way="both"):
    unplug(world, way=way)
    await world.until(has_moved(workloads, "web"), 4.0)
    await world.sleep(280.0)
    workloads.check_intact()
    await world.until(has_moved(workloads, "recreate", "compose", *MOVABLE), 70.0, 0.5)
    assert not pods(world, "bare")
    assert not pods(world, "job")
    repair(world)
    await workloads.recover(("web", "recreate", *MOVABLE, *LOCAL))
    assert sorted(workloads.started) == sorted(("web", "recreate", "compose", *MOVABLE))


@pytest.mark.parametrize("way", ["both", pytest.param("down", marks=pytest.mark.exhaustive)])
def test_pods_move_when_the_toleration_ends_unless_their_data_is_local(way):
    run(lambda world, workloads: stays_away(world, workloads, way))


async def cut_off_with_a_witness(world, workloads):
    """The witness returns after a while, and the lease expires five minutes after its last answer."""
    witness = witnesses(world)[0]
    world.network.partition(HOME)
    world.network.partition(witness)
    await world.sleep(350.0)
    await world.nodes[HOME].kill_agent()
    world.nodes[HOME].start_agent()
    await world.sleep(350.0)
    world.network.join(witness)
    await world.sleep(240.0)
    workloads.check_intact()
    await world.until(has_moved(workloads, "set"), 130.0, 0.5)


def test_a_witness_that_misses_the_masters_too_keeps_the_pod_running():
    run(cut_off_with_a_witness, ("set",), nodes=4)


@pytest.mark.parametrize(
    ("name", "bug", "story"),
    [
        ("long_lease_safe_after_ns", lambda duration_ms: 0, stays_away),
        (
            "quiet_period",
            lambda heartbeat, now_ns: long_leases.QuietPeriod(0, now_ns),
            cut_off_with_a_witness,
        ),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, name, bug, story):
    monkeypatch.setattr(long_leases, name, bug)
    with pytest.raises(Failed, match="set runs twice"):
        run(story, ("web", "set"))


def test_the_spawner_enforces_the_lease_and_the_next_leader_relies_on_it():
    async def story(world, workloads):
        await world.nodes[HOME].kill_agent()
        await outages.masters_off(world, 5.0)
        await world.until(has_moved(workloads, "set"), 360.0, 0.5)

    run(story, ("set",))


def test_without_two_witnesses_a_pod_runs_on_until_its_machine_is_declared_dead():
    async def story(world, workloads):
        await world.until(wants(lambda: not witnesses(world), "no witnesses"), 80.0, 1.0)
        await world.sleep(1.0)
        unplug(world)
        await world.sleep(400.0)
        workloads.check_intact()
        await world.nodes[HOME].lose_power(silently=True)
        await declare_dead(world)
        await world.until(has_moved(workloads, *MOVABLE), 2.0)

    run(story, MOVABLE, 2)


def test_a_dead_witness_is_replaced():
    async def story(world, workloads):
        assert witnesses(world) == ("n2", "n3")
        await world.nodes["n2"].lose_power(silently=True)
        await world.until(wants(lambda: witnesses(world) == ("n3", "n4"), "a new witness"), 90.0, 1.0)
        unplug(world)
        await world.until(has_moved(workloads, "set"), 360.0, 0.5)

    run(story, ("set",), nodes=4)


def test_deleting_the_node_waits_for_the_lease():
    async def story(world, workloads):
        unplug(world)
        await world.sleep(1.0)
        await world.user.delete(NODE, "", HOME)
        await world.until(has_moved(workloads, *MOVABLE), 360.0, 0.5)

    run(story, MOVABLE)


def test_deleting_a_node_that_has_been_dead_for_long_frees_its_pods_soon():
    async def story(world, workloads):
        await world.nodes[HOME].lose_power(silently=True)
        await world.sleep(400.0)
        await world.user.delete(NODE, "", HOME)
        await world.until(has_moved(workloads, *MOVABLE), 40.0, 0.5)

    run(story, MOVABLE, nodes=2)


def test_a_leader_that_keeps_its_sessions_but_renews_no_lease_stops_nothing():
    async def story(world, workloads):
        # As when its store hangs.
        world.masters.leader().control_plane.hub._leases._confirm = lambda: world.sleep(700.0)
        await world.sleep(750.0)
        workloads.check_intact()

    run(story, ("set",))


def test_a_drain_of_a_silent_node_starts_no_duplicate():
    names = ("recreate", "compose", "set-local", *MOVABLE)

    async def story(world, workloads):
        unplug(world)
        await world.sleep(5.0)
        for app in names:
            await world.user.delete(POD, "default", pods(world, app)[0].metadata.name)
        await world.sleep(200.0)
        assert not workloads.started
        repair(world)
        await workloads.recover()

    run(story, names)


def test_a_rollout_with_recreate_waits_for_the_silent_pod():
    async def story(world, workloads):
        unplug(world)
        await world.sleep(5.0)
        await world.user.mutate(
            DEPLOYMENT,
            "default",
            "recreate",
            lambda live: live.spec.template.metadata.annotations.update(version="2"),
        )
        await world.sleep(60.0)
        assert not workloads.started
        repair(world)
        await workloads.recover()
        assert workloads.started == ["recreate"]

    run(story, ("recreate",))


@pytest.mark.parametrize(("home", "moves"), [(("n1",), True), (("n1", "n4"), False)])
def test_a_site_keeps_its_pods_for_15_minutes(home, moves):
    """Nodes that are cut off together cannot tell that from the loss of the masters' machine."""
    world = World(1, nodes=len(home) + 2, skewed=True)
    sites = Sites(world, {"home": home, "cloud": ("m1", "n2", "n3")})

    async def story(world):
        workloads = Workloads(world, ("web", "recreate", "set"))
        await workloads.begin()
        sites.cut("home")
        await world.sleep(860.0)
        workloads.check_intact()
        assert ready(world, "web") == 1
        await world.sleep(150.0)
        assert not has_moved(workloads, "recreate")()
        (node,) = workloads.nodes_of("set")
        assert (node != HOME) == moves

    world.play(story)


@pytest.mark.parametrize("seed", seeds())
def test_random_outages(seed):
    outcome = play(seed, OUTAGES)
    assert not outcome.failure, outcome.failure


def test_a_node_keeps_its_pods_while_its_agent_is_refused_as_too_old():
    async def story(world, workloads):
        node = world.nodes[HOME]
        before = world.state.get(NODE, "", HOME)
        await node.stop_agent()
        node.version = "v1.34.3+orchestra.0.6.0.dev0"
        node.start_agent()
        await world.sleep(900.0)
        stored = world.state.get(NODE, "", HOME)
        assert stored.status.nodeInfo == before.status.nodeInfo
        assert [taint.effect for taint in stored.spec.taints] == ["NoSchedule"]
        problem = next(node_problems([stored], absent=()))
        assert (problem.subject.name, "it is refused" in problem.cause) == ("n1", True)
        workloads.check_intact()
        await node.lose_power(silently=True)
        await world.until(has_moved(workloads, "web"), 600.0, 1.0)

    run(story, ("web",))
