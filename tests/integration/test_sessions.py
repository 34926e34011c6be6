"""Agents' sessions over gRPC: orders, reports, draining, refusals, logs."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.metadata import OPEN_STREAM_ID
from orchestra.api.requests import pod_streams
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents import hub, sessions
from orchestra.control.agents.delivery import outbox
from orchestra.control.agents.feeds import drains
from orchestra.objects.pods.fencing import LEASE_MS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, discovery, meta
from orchestra.pb import streams_v1_pb2 as streams
from tests.integration.api_master import Master, serving
from tests.integration.scripted_agent import ScriptedAgent, agent_of, pod_on, report_of
from tests.waiting import DEADLINE_SECONDS, until, until_read


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as running:
        yield running


async def seen(master: Master, kind: str, name: str, condition: Callable[[Any], bool]) -> Any:
    """The object, once the condition holds."""
    namespace = "" if kind == "nodes" else "default"
    async with master.client.watch(kind, namespace, fields=f"metadata.name={name}") as watch:
        event = await until_read(
            watch, lambda event: event.type != "DELETED" and condition(event.obj), what=name
        )
    return event.obj


async def gone(master: Master, name: str) -> None:
    """Returns when the pod is gone."""
    await until(
        lambda: master.client.list("pods", "default", fields=f"metadata.name={name}"),
        lambda found: not found.items,
    )


async def liveness_of(master: Master, node: str, connected: bool) -> None:
    """Returns when the node counts as connected, or as disconnected."""
    await until(lambda: master.liveness.state(node), lambda state: state and state.connected is connected)


async def joined(master: Master, one: ScriptedAgent, **fields: Any) -> None:
    """Connects an agent; returns when its node counts as connected."""
    await one.connect(**fields)
    await liveness_of(master, one.name, connected=True)


def slice_of(name: str, pods: list[core.Pod], ready: bool = True) -> discovery.EndpointSlice:
    made = discovery.EndpointSlice(
        metadata=meta.ObjectMeta(name=name, namespace="default"), addressType="IPv4"
    )
    made.metadata.labels["kubernetes.io/service-name"] = "web"
    for pod in pods:
        endpoint = made.endpoints.add(addresses=["192.0.2.1"], nodeName=pod.spec.nodeName)
        endpoint.conditions.ready = ready
        endpoint.targetRef.kind, endpoint.targetRef.name = "Pod", pod.metadata.name
        endpoint.targetRef.namespace, endpoint.targetRef.uid = "default", pod.metadata.uid
    made.ports.add(name="http", port=8080, protocol="TCP")
    return made


async def test_registering_creates_the_node_and_again_keeps_what_others_set(master: Master) -> None:
    async with agent_of(master.address) as first:
        await joined(master, first, labels={"disk": "ssd", "rack": "1"})
        assert first.received[0].HasField("welcome")
        assert first.received[0].welcome.master == "m1"
    node = await master.client.get("nodes", "", "n1")
    assert node.metadata.labels["kubernetes.io/hostname"] == "n1"
    assert node.metadata.labels["kubernetes.io/arch"] == "amd64"
    assert node.metadata.labels["disk"] == "ssd"
    assert node.status.capacity["cpu"].string == "4"
    assert node.status.addresses[0].address == "127.77.0.10"
    patch = {"spec": {"unschedulable": True}, "metadata": {"labels": {"mine": "kept"}}}
    await master.client.patch("nodes", "", "n1", patch)
    await liveness_of(master, "n1", connected=False)
    async with agent_of(master.address, instance="i2") as second:
        await joined(master, second, labels={"disk": "hdd"})
    node = await master.client.get("nodes", "", "n1")
    assert node.spec.unschedulable
    labels = dict(node.metadata.labels)
    assert (labels["disk"], labels["mine"], "rack" in labels) == ("hdd", "kept", False)


async def test_registering_again_unchanged_writes_nothing(master: Master) -> None:
    async with agent_of(master.address) as first:
        await joined(master, first)
    before = await master.client.get("nodes", "", "n1")
    await liveness_of(master, "n1", connected=False)
    async with agent_of(master.address) as second:
        await joined(master, second)
    after = await master.client.get("nodes", "", "n1")
    assert after.metadata.resourceVersion == before.metadata.resourceVersion


async def test_an_agent_gets_a_snapshot_and_then_changes(master: Master) -> None:
    client = master.client
    mine = await client.create(pod_on("n1", "mine"))
    await client.create(pod_on("n2", "other"))
    service = core.Service(metadata=meta.ObjectMeta(name="web", namespace="default"))
    service.spec.type = "NodePort"
    service.spec.selector["app"] = "web"
    service.spec.ports.add(port=80)
    await client.create(service)
    inside = core.Service()
    inside.CopyFrom(service)
    inside.metadata.name, inside.spec.type = "inside", "ClusterIP"
    await client.create(inside)
    await client.create(slice_of("web-1", [mine]))
    async with agent_of(master.address) as one:
        await joined(master, one)
        assert set(one.pods) == {mine.metadata.uid}
        assert set(one.others) == {("service", "web"), ("service", "inside"), ("endpoint_slice", "web-1")}
        later = await client.create(pod_on("n1", "later"))
        await one.until(lambda: later.metadata.uid in one.pods)
        await client.delete("services", "default", "web")
        await one.until(lambda: ("service", "web") not in one.others)
        await client.delete("pods", "default", "mine", grace_seconds=0)
        await one.until(lambda: mine.metadata.uid not in one.pods)
        waiting = await client.create(pod_on("", "waiting"))
        await master.objects.bind("default", "waiting", waiting.metadata.uid, "n1")
        await one.until(lambda: waiting.metadata.uid in one.pods)


def config_named(name: str, namespace: str = "default", **data: str) -> core.ConfigMap:
    return core.ConfigMap(metadata=meta.ObjectMeta(name=name, namespace=namespace), data=data)


def secret_named(name: str) -> core.Secret:
    return core.Secret(metadata=meta.ObjectMeta(name=name, namespace="default"), data={"key": b"value"})


def referring(node: str, name: str, config: str = "", secret: str = "") -> core.Pod:
    """A pod with a volume from a ConfigMap and a variable from a Secret."""
    made = pod_on(node, name)
    if config:
        source = made.spec.volumes.add(name="config").volumeSource
        source.configMap.localObjectReference.name = config
    if secret:
        variable = made.spec.containers[0].env.add(name="KEY").valueFrom.secretKeyRef
        variable.localObjectReference.name, variable.key = secret, "key"
    return made


async def test_an_agent_gets_only_the_configs_that_its_pods_refer_to(master: Master) -> None:
    client = master.client
    for config in (config_named("mine"), config_named("other"), secret_named("mine"), secret_named("other")):
        await client.create(config)
    await client.create(referring("n1", "first", config="mine"))
    await client.create(referring("n2", "elsewhere", config="other", secret="other"))
    async with agent_of(master.address) as one, agent_of(master.address, "n2", "i2") as two:
        await joined(master, one)
        assert set(one.others) == {("config_map", "mine")}
        await joined(master, two)
        assert set(two.others) == {("config_map", "other"), ("secret", "other")}
        # They come before the pod that needs them.
        second = await client.create(referring("n1", "second", config="mine", secret="mine"))
        await one.until(lambda: second.metadata.uid in one.pods)
        assert ("secret", "mine") in one.others
        await client.patch("configmaps", "default", "mine", {"data": {"colour": "blue"}})
        await one.until(lambda: one.others["config_map", "mine"].data["colour"] == "blue")
        # One that is created later is sent then.
        third = await client.create(referring("n1", "third", config="late"))
        await one.until(lambda: third.metadata.uid in one.pods)
        assert ("config_map", "late") not in one.others
        await client.create(config_named("late"))
        await one.until(lambda: ("config_map", "late") in one.others)
        await client.delete("configmaps", "default", "late")
        await one.until(lambda: ("config_map", "late") not in one.others)
        # A config is removed with the last pod that refers to it.
        await client.delete("pods", "default", "second", grace_seconds=0)
        await one.until(lambda: ("secret", "mine") not in one.others)
        assert ("config_map", "mine") in one.others
    secrets = [
        order.object.secret.metadata.name for order in orders_of(one) if order.object.HasField("secret")
    ]
    assert set(secrets) == {"mine"}


async def test_configs_come_before_the_pods_that_refer_to_them(master: Master) -> None:
    for number in range(5):
        name = f"big-{number}"
        await master.client.create(config_named(name, text="x" * 400_000))
        await master.client.create(referring("n1", name, config=name))
    async with agent_of(master.address) as one:
        await joined(master, one)
        kinds = [order.object.WhichOneof("object") for order in orders_of(one)]
        assert kinds == ["node_resources"] + ["config_map"] * 5 + ["pod"] * 5


def orders_of(one: ScriptedAgent) -> list[agent.Order]:
    """Every order that an agent received, in order."""
    return [order for message in one.received for order in message.orders.orders]


async def test_a_large_snapshot_is_split_into_several_messages(master: Master) -> None:
    for number in range(6):
        big = pod_on("n1", f"big-{number}")
        big.metadata.annotations["text"] = "x" * 250_000
        await master.client.create(big)
    async with agent_of(master.address) as one:
        await joined(master, one)
        assert len(one.pods) == 6
        orders = [message.orders for message in one.received if message.HasField("orders")]
        assert len(orders) > 1
        assert [said.synced for said in orders] == [False] * (len(orders) - 1) + [True]


async def test_reported_statuses_keep_the_fields_of_others(master: Master) -> None:
    waiting = await master.client.create(pod_on("", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        await master.objects.bind("default", "web", waiting.metadata.uid, "n1")
        await one.until(lambda: waiting.metadata.uid in one.pods)
        pod = one.pods[waiting.metadata.uid]
        ready = core.PodCondition(type="Ready", status="True")
        await one.report(pod, phase="Running", podIP="127.0.0.1", conditions=[ready])
        running = await seen(master, "pods", "web", lambda pod: pod.status.phase == "Running")
        conditions = {condition.type: condition for condition in running.status.conditions}
        assert (conditions["Ready"].status, conditions["PodScheduled"].status) == ("True", "True")
        assert conditions["Ready"].HasField("lastTransitionTime")
        assert running.status.qosClass
        assert running.metadata.generation == pod.metadata.generation


async def test_one_bad_report_does_not_stop_the_others(master: Master) -> None:
    good = await master.client.create(pod_on("n1", "good"))
    elsewhere = await master.client.create(pod_on("n2", "elsewhere"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        reports = [
            agent.PodReport(
                namespace="default", name="nobody", uid="u", status=core.PodStatus(phase="Running")
            ),
            agent.PodReport(namespace="default", name="", uid="v"),
            agent.PodReport(namespace="a/b", name="..", uid="w"),
            agent.PodReport(
                namespace="default", name="good", uid="another", status=core.PodStatus(phase="Failed")
            ),
            report_of(elsewhere, phase="Failed"),
            report_of(good, phase="Running"),
        ]
        await one.send(status_report=agent.StatusReport(pods=reports))
        await seen(master, "pods", "good", lambda pod: pod.status.phase == "Running")
        assert (await master.client.get("pods", "default", "elsewhere")).status.phase == "Pending"


async def test_pod_statuses_in_the_registration_are_written(master: Master) -> None:
    held = await master.client.create(pod_on("n1", "held"))
    async with agent_of(master.address) as one:
        await joined(master, one, pods=[report_of(held, phase="Running")])
        await seen(master, "pods", "held", lambda pod: pod.status.phase == "Running")


async def test_a_pod_that_has_fully_stopped_is_removed(master: Master) -> None:
    held = await master.client.create(pod_on("n1", "held"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        await one.report(held, phase="Running")
        await seen(master, "pods", "held", lambda pod: pod.status.phase == "Running")
        _, removed = await master.client.delete("pods", "default", "held")
        assert not removed
        await one.until(lambda: held.metadata.uid in one.drained)
        assert one.pods[held.metadata.uid].metadata.HasField("deletionTimestamp")
        await one.report(held, phase="Succeeded", finished=True)
        await gone(master, "held")
        await one.until(lambda: held.metadata.uid not in one.pods)


async def test_a_pod_that_ended_before_it_was_deleted_is_removed_without_another_report(
    master: Master,
) -> None:
    held = await master.client.create(pod_on("n1", "held"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        # It has stopped, but its phase still allows a grace period.
        await one.report(held, phase="Running", finished=True)
        await seen(master, "pods", "held", lambda pod: pod.status.phase == "Running")
        await master.client.delete("pods", "default", "held")
        await gone(master, "held")


@pytest.fixture
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """No pod is drained by its deadline."""
    monkeypatch.setattr(drains, "WAIT_NS_MAX", 3600 * NS_PER_SECOND)


@pytest.mark.usefixtures("patience")
async def test_drained_comes_after_every_agent_has_applied_the_change(master: Master) -> None:
    client = master.client
    pod = await client.create(pod_on("n1", "web"))
    listed = await client.create(slice_of("web-1", [pod]))
    uid = pod.metadata.uid
    async with agent_of(master.address, "n1") as one, agent_of(master.address, "n2", "i2") as two:
        for each in (one, two):
            await joined(master, each)
            await each.applied()
        await client.delete("pods", "default", "web")
        await one.until(lambda: one.pods[uid].metadata.HasField("deletionTimestamp"))
        listed.endpoints[0].conditions.ready = False
        listed.endpoints[0].conditions.terminating = True
        listed.metadata.ClearField("resourceVersion")
        await client.update(listed)
        for each in (one, two):
            await each.until(
                lambda each=each: not each.others["endpoint_slice", "web-1"].endpoints[0].conditions.ready
            )
        await one.applied()
        assert one.drained == []
        await two.applied()
        await one.until(lambda: one.drained == [uid])
        assert two.drained == []


async def test_an_agent_that_never_applies_delays_draining_only_until_the_deadline(master: Master) -> None:
    client = master.client
    pod = await client.create(pod_on("n1", "web"))
    await client.create(slice_of("web-1", [pod]))
    async with agent_of(master.address, "n1") as one, agent_of(master.address, "n2", "i2") as two:
        await joined(master, one)
        await joined(master, two)
        began = asyncio.get_running_loop().time()
        await client.delete("pods", "default", "web")
        await one.until(lambda: one.drained == [pod.metadata.uid])
        assert asyncio.get_running_loop().time() - began > 1


@pytest.mark.usefixtures("patience")
async def test_draining_does_not_wait_for_a_disconnected_agent(master: Master) -> None:
    client = master.client
    pod = await client.create(pod_on("n1", "web"))
    listed = await client.create(slice_of("web-1", [pod]))
    async with agent_of(master.address, "n1") as one:
        await joined(master, one)
        async with agent_of(master.address, "n2", "i2") as two:
            await joined(master, two)
            await client.delete("pods", "default", "web")
            await client.delete("endpointslices", "default", listed.metadata.name)
            await one.until(lambda: not one.others)
            await one.applied()
            assert one.drained == []
        await one.until(lambda: one.drained == [pod.metadata.uid])


async def test_a_reconnecting_agent_gets_drained_notices_again(master: Master) -> None:
    pod = await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        await master.client.delete("pods", "default", "web")
        await one.until(lambda: one.drained == [pod.metadata.uid])
    await liveness_of(master, "n1", connected=False)
    async with agent_of(master.address) as again:
        await joined(master, again)
        await again.until(lambda: again.drained == [pod.metadata.uid])


async def test_a_second_agent_of_the_same_name_is_refused(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        async with agent_of(master.address, instance="i2") as two:
            await two.register()
            answer = await two.read()
            assert answer is not None
            assert 'another agent named "n1" is connected' in answer.refused.reason
            assert answer.refused.retry_after_ms > 0
            assert await two.read() is None
        await master.client.create(pod_on("n1", "web"))
        await one.until(lambda: len(one.pods) == 1)
    await liveness_of(master, "n1", connected=False)
    async with agent_of(master.address, instance="i2") as three:
        await joined(master, three)


async def test_an_agent_is_displaced_when_the_holder_of_its_name_is_alive(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        for displaced in (False, True):
            async with agent_of(master.address, instance="i2") as two:
                await two.register()
                answer = await two.read()
                assert answer is not None
                assert (answer.refused.taken, answer.refused.displaced) == (True, displaced)
            # This is answered after the heartbeat was handled.
            await one.send(heartbeat=agent.Heartbeat(asked_ns=1))
            await one.until(lambda: one.received[-1].HasField("heard"))


async def test_an_agent_with_the_same_data_directory_replaces_the_old_one_at_once(master: Master) -> None:
    """It holds the data directory's lock, so the old one is dead although its stream is open."""
    async with agent_of(master.address) as one, agent_of(master.address, instance="i2") as two:
        for each in (one, two):
            await each.register(home="7", boot="b")
            answer = await each.read()
            assert answer is not None
            assert answer.HasField("welcome")


async def test_a_heartbeat_that_asks_for_a_lease_is_answered(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        assert one.received[0].welcome.lease_ms == LEASE_MS
        await one.send(heartbeat=agent.Heartbeat(asked_ns=77))
        await one.until(lambda: one.received[-1].heard.asked_ns == 77)


async def test_a_node_gets_no_lease_until_it_counts_as_connected(master: Master) -> None:
    async with agent_of(master.address) as one:
        await one.register()
        await one.until(lambda: one.synced)
        for asked_ns in (1, 2):
            await one.send(heartbeat=agent.Heartbeat(asked_ns=asked_ns))
        await one.applied()
        await one.until(lambda: one.received[-1].HasField("heard"))
        assert one.received[-1].heard.asked_ns == 2


async def test_a_restarted_agent_is_accepted_before_its_old_stream_has_ended(
    master: Master, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sessions, "NOTICE_SECONDS", DEADLINE_SECONDS)
    async with agent_of(master.address, instance="i2") as successor:
        async with agent_of(master.address) as one:
            await joined(master, one)
            await successor.register()
        # Only now does the first one's stream end.
        answer = await successor.read()
        assert answer is not None
        assert answer.HasField("welcome")


async def test_an_agent_that_reconnects_replaces_its_old_session(master: Master) -> None:
    async with agent_of(master.address) as one, agent_of(master.address) as again:
        await joined(master, one)
        await joined(master, again)
        await liveness_of(master, "n1", connected=True)
        await master.client.create(pod_on("n1", "web"))
        await again.until(lambda: len(again.pods) == 1)


@pytest.mark.parametrize(
    ("name", "instance", "said"), [("N_1", "i", "not valid"), ("n1", "", "instance"), ("", "i", "not valid")]
)
async def test_a_wrong_registration_is_refused(master: Master, name: str, instance: str, said: str) -> None:
    async with agent_of(master.address, name, instance) as one:
        await one.register()
        answer = await one.read()
        assert answer is not None
        assert said in answer.refused.reason


async def test_a_registration_that_makes_an_invalid_node_is_refused(master: Master) -> None:
    async with agent_of(master.address) as one:
        await one.register(labels={"not a label": "x"})
        answer = await one.read()
        assert answer is not None
        assert "not a label" in answer.refused.reason
        assert await one.read() is None


async def test_an_agent_cannot_report_pods_of_another_node(master: Master) -> None:
    own = await master.client.create(pod_on("n1", "own"))
    foreign = await master.client.create(pod_on("n2", "foreign"))
    await master.client.delete("pods", "default", "foreign")
    async with agent_of(master.address) as one:
        await joined(master, one)
        reports = [report_of(foreign, finished=True, phase="Succeeded"), report_of(own, phase="Running")]
        await one.send(status_report=agent.StatusReport(pods=reports))
        await seen(master, "pods", "own", lambda pod: pod.status.phase == "Running")
    assert (await master.client.get("pods", "default", "foreign")).metadata.uid == foreign.metadata.uid


async def test_a_session_has_to_begin_with_register(master: Master) -> None:
    async with agent_of(master.address) as one:
        await one.send(heartbeat=agent.Heartbeat())
        with pytest.raises(Exception, match="has to be Register"):
            await one.read()


async def test_heartbeats_are_not_stored(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        before = master.store.revision
        pod = await master.client.create(pod_on("n1", "web"))
        await one.send(heartbeat=agent.Heartbeat(cpu_millis=250, memory_bytes=1 << 30))
        # The stream keeps its order, so the heartbeat has been handled by then.
        await one.report(pod, phase="Running")
        await seen(master, "pods", "web", lambda pod: pod.status.phase == "Running")
        usage = master.server.hub.usage("n1")
        assert usage is not None
        assert usage.cpu_millis == 250
        assert master.store.revision == before + 2
    await liveness_of(master, "n1", connected=False)
    assert master.server.hub.usage("n1") is None


async def test_a_node_counts_as_connected_once_its_agent_applied_the_snapshot(master: Master) -> None:
    async with agent_of(master.address) as one:
        await one.register()
        await one.until(lambda: one.synced)
        assert master.liveness.state("n1") is None, "it may not answer on its node ports yet"
        await one.applied()
        await liveness_of(master, "n1", connected=True)


async def test_a_closed_stream_disconnects_the_node_at_once(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        await liveness_of(master, "n1", connected=True)
    await liveness_of(master, "n1", connected=False)
    state = master.liveness.state("n1")
    assert state is not None
    assert state.restarting_until_ns is None


async def test_a_goodbye_gives_time_to_restart(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        await one.send(goodbye=agent.Goodbye(restarting=True, restart_seconds=30))
        await one.call.done_writing()
        assert await one.read() is None
    await liveness_of(master, "n1", connected=False)
    state = master.liveness.state("n1")
    assert state is not None
    assert state.restarting_until_ns is not None
    assert state.restarting_until_ns - state.since_ns == 30_000_000_000


async def test_reports_sent_just_before_the_end_are_written(
    master: Master, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hub, "FLUSH_SECONDS", DEADLINE_SECONDS)
    pods = [await master.client.create(pod_on("n1", f"web-{number}")) for number in range(20)]
    async with agent_of(master.address) as one:
        await joined(master, one)
        reports = [report_of(pod, phase="Succeeded") for pod in pods]
        await one.send(status_report=agent.StatusReport(pods=reports))
        await one.send(goodbye=agent.Goodbye())
        await one.call.done_writing()
        assert await one.read() is None
    listed = await master.client.list("pods", "default")
    assert {pod.status.phase for pod in listed} == {"Succeeded"}


async def test_events_of_agents_are_recorded(master: Master) -> None:
    pod = await master.client.create(pod_on("n1", "web"))
    foreign = await master.client.create(pod_on("n2", "foreign"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        events = []
        for about in (foreign, pod):
            event = core.Event(reason="Started", message="Started container main", type="Normal")
            event.involvedObject.kind, event.involvedObject.apiVersion = "Pod", "v1"
            event.involvedObject.namespace, event.involvedObject.name = "default", about.metadata.name
            event.involvedObject.uid = about.metadata.uid
            events.append(event)
        await one.send(event_report=agent.EventReport(events=events))
        async with asyncio.timeout(DEADLINE_SECONDS), master.client.watch("events", "default") as watch:
            told = (await anext(watch)).obj
        assert (told.involvedObject.name, told.source.component, told.source.host) == ("web", "kubelet", "n1")


async def test_deleting_a_node_makes_its_agent_register_again(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        await master.client.delete("nodes", "", "n1")
        with pytest.raises(Exception, match="dial again to register"):
            await one.until(lambda: False)


async def test_a_stopping_master_ends_sessions_without_marking_nodes_lost(master: Master) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        await liveness_of(master, "n1", connected=True)
        await master.server.stop(1)
        with pytest.raises(Exception, match="stopping"):
            await one.until(lambda: False)
    state = master.liveness.state("n1")
    assert state is not None
    assert state.connected


async def test_an_agent_that_does_not_read_is_disconnected(
    master: Master, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with agent_of(master.address) as one:
        await joined(master, one)
        # Only now, because until here the agent does read.
        monkeypatch.setattr(outbox, "STALL_SECONDS", 0.3)
        for number in range(30):
            big = pod_on("n1", f"big-{number}")
            big.metadata.annotations["text"] = "x" * 250_000
            await master.client.create(big)
        await liveness_of(master, "n1", connected=False)
        with pytest.raises(CallError, match="dial again"):
            await one.until(lambda: False)


async def test_keepalive_detects_a_dead_peer_on_both_ends() -> None:
    # Longer than this process, which carries both ends' pings, may be delayed.
    quick = Keepalive(interval_ms=100, timeout_ms=3000, without_calls=True)
    async with serving(keepalive=quick) as master, Cable(master.port) as cable:
        one = ScriptedAgent(cable.address, "n1", "i1", keepalive=quick)
        await joined(master, one)
        cable.cut.set()
        await liveness_of(master, "n1", connected=False)
        with pytest.raises(CallError):
            await one.read()
        await one.close()


class Cable:
    """A connection to a port that can be cut without a notice to either end."""

    def __init__(self, port: int) -> None:
        self.cut = asyncio.Event()
        self._port = port
        self._tasks: set[asyncio.Task[None]] = set()
        self._writers: list[asyncio.StreamWriter] = []

    async def __aenter__(self) -> "Cable":
        self._server = await asyncio.start_server(self._joined, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for writer in self._writers:
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    async def _joined(self, near: asyncio.StreamReader, near_out: asyncio.StreamWriter) -> None:
        far, far_out = await asyncio.open_connection("127.0.0.1", self._port)
        self._writers += [near_out, far_out]
        self._tasks |= {
            asyncio.create_task(self._copy(near, far_out)),
            asyncio.create_task(self._copy(far, near_out)),
        }

    async def _copy(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        while (data := await source.read(65536)) and not self.cut.is_set():
            sink.write(data)
            await sink.drain()
        await asyncio.Event().wait()


# Logs, relayed between a reader and an agent. Exec, attach and port-forward use the same relays.


def pushed(one: Any) -> Any:
    """The agent's call that answers OpenLog."""
    return one.stub.PushLog(metadata=((OPEN_STREAM_ID, one.received[-1].open_log.id),))


async def pushing(one: Any, *messages: api.LogChunk, error: str = "") -> agent.OpenLog:
    """Waits for OpenLog and pushes the messages."""
    await one.until(lambda: one.received[-1].HasField("open_log"))
    call = pushed(one)
    for message in messages:
        await call.write(message)
    await call.write(api.LogChunk(end=streams.StreamEnd(error=error)))
    await call.done_writing()
    wanted: agent.OpenLog = one.received[-1].open_log
    await closed(one, wanted.id)
    call.cancel()
    return wanted


async def closed(one: Any, id_: str) -> None:
    """Returns when the agent gets CloseStream."""
    await one.until(lambda: one.received[-1].close_stream.id == id_)


async def test_a_log_is_relayed_from_the_agent(master: Master) -> None:
    pod = await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        pushing_it = asyncio.create_task(
            pushing(one, api.LogChunk(data=b"one\n"), api.LogChunk(data=b"x" * 1_000_000))
        )
        async with asyncio.timeout(DEADLINE_SECONDS):
            pieces = [piece async for piece in master.client.logs("default", "web", tail_lines=5)]
            wanted = await pushing_it
    assert pieces == [b"one\n", b"x" * 1_000_000]
    assert (wanted.uid, wanted.options.container, wanted.options.tail_lines) == (pod.metadata.uid, "main", 5)
    assert len(master.server.hub.relays) == 0


async def test_a_log_waits_for_a_ready_nodes_agent_to_reach_a_new_leader(
    master: Master, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kubernetes' clients do not retry, so this reads the log as the REST API does."""
    monkeypatch.setattr(pod_streams, "_RECONNECT_SECONDS", DEADLINE_SECONDS)
    node = core.Node(metadata=meta.ObjectMeta(name="n1"))
    node.status.conditions.add(type="Ready", status="True")
    await master.client.create(node)
    await master.client.create(pod_on("n1", "web"))
    await until(lambda: master.server.hub.is_awaiting_new_leader("n1"))
    log = master.server.pod_streams.log(api.LogRequest(namespace="default", pod="web"))
    async with contextlib.aclosing(log), agent_of(master.address) as one:
        reading = asyncio.create_task(anext(log))
        await joined(master, one)
        assert not reading.done()
        await one.until(lambda: any(each.HasField("open_log") for each in one.received))
        reading.cancel()
        await asyncio.wait([reading])


async def test_a_log_waits_for_an_agent_that_restarts(
    master: Master, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_streams, "_RECONNECT_SECONDS", DEADLINE_SECONDS)
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as old:
        await joined(master, old)
        await old.send(goodbye=agent.Goodbye(restarting=True, restart_seconds=120))
        await old.call.done_writing()
        assert await old.read() is None
    await liveness_of(master, "n1", connected=False)
    log = master.server.pod_streams.log(api.LogRequest(namespace="default", pod="web"))
    async with contextlib.aclosing(log), agent_of(master.address) as new:
        reading = asyncio.create_task(anext(log))
        await joined(master, new)
        assert not reading.done()
        await new.until(lambda: any(each.HasField("open_log") for each in new.received))
        reading.cancel()
        await asyncio.wait([reading])


async def test_a_log_does_not_wait_for_a_lost_agent(master: Master, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_streams, "_RECONNECT_SECONDS", 2 * DEADLINE_SECONDS)
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
    await liveness_of(master, "n1", connected=False)
    log = master.server.pod_streams.log(api.LogRequest(namespace="default", pod="web"))
    async with asyncio.timeout(DEADLINE_SECONDS):
        with pytest.raises(Unavailable, match="whose agent is not connected"):
            await anext(log)


async def test_a_log_that_cannot_be_read_says_why(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        pushing_it = asyncio.create_task(pushing(one, error="there is no earlier run"))
        with pytest.raises(BadRequest, match="no earlier run"):
            await anext(master.client.logs("default", "web", previous=True))
        await pushing_it


async def test_log_requests_that_are_refused(master: Master) -> None:
    client = master.client
    two = pod_on("n1", "two")
    two.spec.containers.add(name="side", command=["sleep", "1"])
    await client.create(two)
    await client.create(pod_on("", "waiting"))
    for name, container, error, said in (
        ("nobody", "", NotFound, "not found"),
        ("two", "", BadRequest, r"choose one of: \[main side\]"),
        ("two", "other", BadRequest, "container other is not valid"),
        ("waiting", "", BadRequest, "not on a node yet"),
        ("two", "side", Unavailable, 'node "n1", whose agent is not connected'),
    ):
        with pytest.raises(error, match=said):
            await anext(client.logs("default", name, container))


async def test_an_agent_lost_before_it_dials_ends_the_log(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        reading = asyncio.create_task(anext(master.client.logs("default", "web")))
        await one.until(lambda: one.received[-1].HasField("open_log"))
    with pytest.raises(Unavailable, match="gone"):
        async with asyncio.timeout(DEADLINE_SECONDS):
            await reading


async def test_a_reader_that_leaves_ends_the_agents_stream(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        stream = master.client.logs("default", "web", follow=True)
        reading = asyncio.create_task(anext(stream))
        await one.until(lambda: one.received[-1].HasField("open_log"))
        call = pushed(one)
        await call.write(api.LogChunk(data=b"one\n"))
        async with asyncio.timeout(DEADLINE_SECONDS):
            assert await reading == b"one\n"
            stream.close()
            await closed(one, one.received[-1].open_log.id)


async def test_a_slow_log_reader_slows_the_agent_down(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        stream = master.client.logs("default", "web", follow=True)
        reading = asyncio.create_task(anext(stream))
        await one.until(lambda: one.received[-1].HasField("open_log"))
        call = pushed(one)
        await call.write(api.LogChunk(data=b"x" * 65536))
        await reading
        written = 0
        with contextlib.suppress(TimeoutError):
            while written < 100_000_000:
                async with asyncio.timeout(0.5):
                    await call.write(api.LogChunk(data=b"x" * 65536))
                written += 65536
        assert written < 20_000_000
        stream.close()


async def test_an_agent_that_dies_while_it_pushes_ends_the_reader(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        stream = master.client.logs("default", "web", follow=True)
        reading = asyncio.create_task(anext(stream))
        await one.until(lambda: one.received[-1].HasField("open_log"))
        call = pushed(one)
        await call.write(api.LogChunk(data=b"one\n"))
        assert await reading == b"one\n"
        call.cancel()
        with pytest.raises(Unavailable, match="was lost while"):
            async with asyncio.timeout(DEADLINE_SECONDS):
                await anext(stream)


async def test_a_master_that_steps_down_ends_its_relays(master: Master) -> None:
    await master.client.create(pod_on("n1", "web"))
    async with agent_of(master.address) as one:
        await joined(master, one)
        exchange = master.client.exec("default", "web", ["cat"], stdin=True)
        opening = asyncio.create_task(exchange.__aenter__())
        await one.until(lambda: one.received[-1].HasField("open_stream"))
        call = one.stub.PushStream(metadata=((OPEN_STREAM_ID, one.received[-1].open_stream.id),))
        await call.write(streams.StreamOutput(opened=True))
        async with asyncio.timeout(DEADLINE_SECONDS):
            await opening
            await exchange.send(b"said")
            assert (await call.read()).data == b"said"
            master.server.stop_agents()
            with pytest.raises(Unavailable, match="was lost while"):
                await anext(exchange)
            assert await call.code() is Code.UNAVAILABLE


async def test_a_log_that_was_not_requested_is_refused(master: Master) -> None:
    async with agent_of(master.address) as one:
        call = one.stub.PushLog(metadata=((OPEN_STREAM_ID, "made-up"),))
        async with asyncio.timeout(DEADLINE_SECONDS):
            with pytest.raises(CallError, match="no caller waits") as caught:
                await call.read()
            assert caught.value.code is Code.NOT_FOUND
