"""A webhook that hangs delays the writes that it matches, and neither other work nor a failover."""

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import ENDPOINT_SLICE, EVENT, NODE, VALIDATING_WEBHOOK_CONFIGURATION
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import current, play, pods, ready, replicas, wants
from tests.simulation.cluster.world import World
from tests.webhook_servers import EVERYTHING, Servers, configuration, dead, deny, hang, hook, rule

GRACE_SECONDS = ControllerSettings().grace_ms / 1000
SLOW = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]}


async def _install(world: World, handler, *rules, **more) -> Servers:
    servers = world.masters.transport
    servers.handlers["h"] = handler
    await world.user.create(configuration("Validating", hook("h", *rules, timeoutSeconds=30, **more)))
    return servers


async def _remove(world: World) -> None:
    await world.user.delete(VALIDATING_WEBHOOK_CONFIGURATION, "", "checks")


def _is_ready(world: World, name: str) -> bool:
    node = world.state.get(NODE, "", name)
    return node is not None and any((c.type, c.status) == ("Ready", "True") for c in node.status.conditions)


def _served(world: World) -> set[str]:
    slices = world.state.of(ENDPOINT_SLICE)
    return {each.nodeName for one in slices for each in one.endpoints if each.conditions.ready}


def test_each_writer_has_its_name_in_kubernetes() -> None:
    async def story(world: World) -> None:
        servers = await _install(world, lambda request: {}, EVERYTHING)
        await world.user.create(builders.deployment("web", 1))
        await world.converge()
        seen = {
            (it["userInfo"]["username"], it["operation"], it["kind"]["kind"], it.get("subResource"))
            for it in servers.seen("h")
        }
        assert seen >= {
            ("system:serviceaccount:kube-system:deployment-controller", "CREATE", "ReplicaSet", None),
            ("system:serviceaccount:kube-system:replicaset-controller", "CREATE", "Pod", None),
            ("system:kube-scheduler", "CREATE", "Binding", "binding"),
            (f"system:node:{pods(world, 'web')[0].spec.nodeName}", "UPDATE", "Pod", "status"),
        }
        # A webhook that changes each update of a Deployment would otherwise cause rollouts without end.
        assert not [it for it in seen if it[1:] == ("UPDATE", "Deployment", None)]
        servers.calls.clear()
        await world.stay_quiet(60.0)
        assert not servers.calls

    play(story)


@pytest.mark.parametrize(
    ("resources", "handler"),
    [
        ("pods", hang),
        ("pods/binding", hang),
        ("pods/status", hang),
        pytest.param("pods/status", dead, marks=pytest.mark.exhaustive),
        ("pods/status", deny),
    ],
)
def test_workloads_behind_a_bad_webhook_hold_up_no_other(resources: str, handler) -> None:
    def only_slow(request):
        return {} if request.get("name", "").startswith("web") else handler(request)

    async def story(world: World) -> None:
        elsewhere = {"service": {"namespace": "tools", "name": "hooks", "path": "/h"}}
        await _install(world, only_slow, rule(resources), objectSelector=SLOW, clientConfig=elsewhere)
        for index in range(ControllerSettings().workers + 2):
            await world.user.create(builders.deployment(f"slow{index}", 1))
        await world.sleep(5.0)
        await world.user.create(builders.deployment("web", 5))
        await world.until(wants(lambda: ready(world, "web") == 5, "held up"), 0.5)
        assert not ready(world, "slow0")
        await _remove(world)
        await world.converge(60.0)

    play(story)


@pytest.mark.parametrize(("handler", "wanted"), [(dead, 1), (hang, 1), (deny, 0)])
def test_only_a_denial_keeps_the_pods_beside_a_webhook_from_becoming_ready(handler, wanted: int) -> None:
    async def story(world: World) -> None:
        await _install(world, handler, rule("pods/status"))
        await world.user.create(builders.deployment("web", 1))
        await world.sleep(120.0)
        assert ready(world, "web") == wanted
        await _remove(world)

    play(story)


def test_a_controller_goes_on_soon_after_a_dead_webhook_is_removed() -> None:
    async def story(world: World) -> None:
        await _install(world, dead, rule("pods", "CREATE"))
        for index in range(8):
            await world.user.create(builders.deployment(f"web{index}", 1))
        await world.sleep(300.0)
        await _remove(world)
        await world.until(wants(lambda: all(ready(world, f"web{it}") for it in range(8)), "no pods"), 11.0)

    play(story)


def test_a_lost_node_keeps_the_last_pod_of_a_webhook_that_has_to_admit_it() -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("hooks", 1))
        await world.user.create(builders.service("hooks"))
        await world.converge()
        await _install(world, lambda request: {} if ready(world, "hooks") else dead(request), EVERYTHING)
        [pod] = pods(world, "hooks")
        node = world.nodes[pod.spec.nodeName]
        for repair in (node.start_agent, None):
            await node.lose_power(silently=False)
            await world.sleep(600.0)
            assert ([it.metadata.uid for it in pods(world, "hooks")], ready(world, "hooks")) == (
                [pod.metadata.uid],
                0,
            )
            if repair:
                repair()
            else:
                await _remove(world)
            await world.until(wants(lambda: ready(world, "hooks") == 1, "not back"), 15.0)

    play(story)


def test_a_refused_controller_says_so_and_backs_off() -> None:
    async def story(world: World) -> None:
        servers = await _install(world, deny, rule("pods", "CREATE"))
        await world.user.create(builders.deployment("web", 5))
        await world.sleep(120.0)
        assert 5 < len(servers.calls) < 30
        [said] = [each for each in current(world, "web").status.conditions if each.type == "ReplicaFailure"]
        assert (said.reason, "denied the request: no" in said.message) == ("FailedCreate", True)
        assert any(each.reason == "FailedCreate" for each in world.state.of(EVENT))

    play(story)


@pytest.mark.parametrize("handler", [hang, pytest.param(dead, marks=pytest.mark.exhaustive)])
def test_a_webhook_for_everything_delays_no_failover(handler) -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("web", 8))
        await world.user.create(builders.service("web"))
        await world.converge()
        await world.nodes["n5"].lose_power(silently=False)
        await world.user.delete(NODE, "", "n5")
        await world.sleep(5.0)
        await _install(world, handler, EVERYTHING)
        before = world.masters.leader()
        before.kill(power=True)
        await world.until(wants(lambda: world.masters.leader() not in (None, before), "no leader"), 3.0)
        before.boot()
        await world.sleep(15.0)
        assert (ready(world, "web"), _served(world)) == (8, {"n1", "n2", "n3", "n4"})

        await world.nodes["n2"].lose_power(silently=False)
        await world.until(
            wants(lambda: not _is_ready(world, "n2") and "n2" not in _served(world), "served"), 0.4, 0.005
        )
        await world.until(
            wants(lambda: len(replicas(world, "web")) == 6, "not marked"), GRACE_SECONDS + 0.3, 0.005
        )
        world.nodes["n2"].start_agent()
        await world.until(wants(lambda: _is_ready(world, "n2"), "not back"), 2.0)
        world.nodes["n5"].start_agent()
        await world.until(wants(lambda: _is_ready(world, "n5"), "not registered"), 4.0)
        await _remove(world)
        await world.converge(120.0)

    play(story, masters=3)
