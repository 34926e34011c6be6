"""Drains with the controller of copies. The test plays the agents and the pods' controller."""

import asyncio

import pytest

from orchestra.objects.kinds import NODE, POD, POD_DISRUPTION_BUDGET
from orchestra.objects.policies import budgets
from orchestra.objects.volumes.copies import read_copies
from orchestra.pb import policy
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra.pb.drains_v1_pb2 import DrainProgress, DrainRequest
from tests.unit.features.volume_copies.test_volume_copies import LONG, Site, site

__all__ = ["site"]


async def cordon(site: Site, name: str = "n1", *, is_cordoned: bool = True) -> None:
    await site.objects.mutate(NODE, "", name, lambda node: setattr(node.spec, "unschedulable", is_cordoned))


async def step(site: Site, request: DrainRequest) -> DrainProgress:
    return await site.drainer.step(request, authorize=lambda pod: asyncio.sleep(0))


async def preview(site: Site) -> DrainProgress:
    return await step(site, DrainRequest(node="n1", mode=DrainRequest.PREVIEW))


async def drain(site: Site, names: str, *, new_leader_at: int = -1, **spec) -> DrainProgress:
    """Drains n1 of the pod db, which writes a last row as it stops, and is then created again."""
    await cordon(site)
    request = DrainRequest(node="n1", patience_seconds=0, state=(await preview(site)).state)
    for second in range(LONG):
        if second == new_leader_at:
            await site.lead()
        progress = await step(site, request)
        if progress.is_drained or progress.failures:
            return progress
        request.state.CopyFrom(progress.state)
        if any(pod.is_evicted for pod in progress.pods):
            for name in names:
                site.write(name, "last")
            await site.remove("db")
            creating = asyncio.create_task(site.pod("db", "", names, **spec))
            creating.add_done_callback(lambda task: task.cancelled() or task.result())
        await asyncio.sleep(1)
    raise AssertionError(progress)


async def start(site: Site, **classes: str) -> None:
    await site.add(**classes)
    await site.pod("db", "n1", "".join(classes), terminationGracePeriodSeconds=30)


@pytest.mark.parametrize("new_leader_at", [-1, 1, 5, 15, 25, 45])
@pytest.mark.parametrize("names", ["a", "ab"])
async def test_replicated_volumes_follow_their_pod_with_the_last_write(site, names, new_leader_at) -> None:
    await start(site, **dict.fromkeys(names, "twice"))
    (replica,) = await site.replicas(names)
    site.copy_seconds = 10
    assert not (await preview(site)).immovable
    progress = await drain(site, names, new_leader_at=new_leader_at)
    assert (progress.is_drained, progress.warnings, await site.places(names)) == (True, [], {replica})
    assert [site.disks[replica, name]["data"] for name in names] == [("last",)] * len(names)


async def test_the_last_writes_are_sent_only_once(site) -> None:
    await start(site, a="twice", b="twice")
    site.copy_seconds = 60
    obey, copied_in_move = site.obey, []

    async def spy(commands):
        command = commands[0][1]
        if command.verb == CopyCommand.SEND and read_copies(await site.volume(command.volume)).task:
            copied_in_move.append(command.volume)
        return await obey(commands)

    site.obey = spy
    await site.lead()
    assert (await drain(site, "ab")).is_drained
    assert (copied_in_move, "n1" in await site.places("ab")) == ([], False)


async def test_an_eviction_by_anybody_moves_the_volume_from_a_cordoned_node(site) -> None:
    await start(site, a="twice")
    await site.replace("a")
    assert await site.places("a") == {"n1"}
    await asyncio.sleep(100)
    site.write("a", "last")
    await cordon(site)
    await asyncio.sleep(30)
    (node,) = await site.places("a")
    assert (node != "n1", site.disks[node, "a"]["data"], await site.replicas("a")) == (
        True,
        ("last",),
        {"n1"},
    )


@pytest.mark.parametrize("fault", ["refused", "no other node"])
async def test_a_drain_fails_without_the_last_copy(site, fault: str) -> None:
    await start(site, a="twice")
    for node in ("n2", "n3"):
        if fault == "refused":
            site.refusals[node] = "the disk is broken"
        else:
            site.liveness.disconnected(node, None, site.clock.monotonic_ns())
    progress = await drain(site, "a")
    (failure,) = progress.failures
    assert failure.startswith("claim default/a has no last copy")
    assert not progress.is_drained
    assert await site.places("a") == {"n1"}


async def test_copies_that_failed_while_the_pod_ran_do_not_fail_the_drain(site) -> None:
    await start(site, a="twice")
    site.refusals["a", "copy"] = "the files keep changing"
    await asyncio.sleep(LONG)
    assert read_copies(await site.volume("a")).problem
    site.refusals.clear()
    assert (await drain(site, "a")).is_drained


async def test_a_failed_move_is_reported_and_not_repeated(site) -> None:
    await start(site, a="twice", b="twice")
    # The replicas' node cannot take the pod, so the volumes have to be copied to the third one.
    (replica,) = await site.replicas("ab")
    await cordon(site, replica)
    site.refusals[({"n2", "n3"} - {replica}).pop()] = "the disk is broken"
    progress = await drain(site, "ab")
    assert progress.is_drained
    assert "the disk is broken" in progress.warnings[0]
    before = [await site.volume(name) for name in "ab"]
    await asyncio.sleep(60)
    assert [await site.volume(name) for name in "ab"] == before
    assert (await site.places("ab"), site.disks[replica, "b"]["copy"]) == ({"n1"}, ("last",))


@pytest.mark.parametrize(
    ("classes", "spec", "why"),
    [
        ({"a": "once"}, {}, 'claim "a" is only on this node'),
        ({"a": "twice", "b": "once"}, {}, 'claim "b", whose class is not replicated'),
        ({"a": "twice"}, {"nodeSelector": {"name": "n1"}}, "does not match the node selector"),
        ({"a": ""}, {}, 'does not reach claim "a"'),
        ({}, {"cpu": "2"}, "no other node fits"),
    ],
)
async def test_an_application_that_cannot_move_is_named_beforehand(site, classes, spec, why) -> None:
    await site.add(**classes)
    await site.pod("db", "n1", "".join(classes), terminationGracePeriodSeconds=30, **spec)
    assert why in (await preview(site)).immovable["statefulset default/db"]
    assert not (await site.objects.get(POD, "default", "db")).metadata.HasField("deletionTimestamp")
    assert (await drain(site, "".join(classes), **spec)).is_drained


@pytest.mark.parametrize("has_last_copy", [True, False])
async def test_a_stopped_application_does_not_wait_for_a_drained_node(site, has_last_copy: bool) -> None:
    await start(site, a="twice", b="twice")
    site.write("a", "last")
    await cordon(site)
    if has_last_copy:
        await site.remove("db")
        assert (await drain(site, "ab")).is_drained
    site.liveness.disconnected("n1", None, site.clock.monotonic_ns())
    await asyncio.sleep(1)
    if not has_last_copy:
        await site.remove("db")
    await site.pod("db", "", "ab")
    (node,) = await site.places("ab")
    assert (node != "n1", site.disks[node, "a"]["data"]) == (has_last_copy, ("last",))


async def test_the_volumes_of_stopped_applications_that_stay_are_named(site) -> None:
    await site.add(a="twice", b="once", c="once")
    await site.pod("db", "n1", "c")
    immovable = (await preview(site)).immovable
    assert set(immovable) == {"claim default/b", "statefulset default/db"}
    assert "`orchestra volume move`" in immovable["claim default/b"]


@pytest.mark.parametrize(
    ("nodes", "claims", "needed", "is_named"),
    [
        (["n1"], "", 1, True),
        (["n1", "n2"], "", 2, True),
        (["n1", "n2"], "", 1, False),
        (["n1", "n1"], "", 1, False),
        (["n1", "n1"], "a", 1, True),
    ],
)
async def test_a_budget_that_can_never_allow_the_drain_is_named(
    site, nodes, claims, needed, is_named
) -> None:
    def make_ready(pod) -> None:
        pod.status.phase = "Running"
        pod.status.conditions.add(type="Ready", status="True")

    await site.add(a="once")
    pods = []
    for index, node in enumerate(nodes):
        await site.pod(f"db-{index}", node, claims)
        pods.append(
            await site.objects.mutate(POD, "default", f"db-{index}", make_ready, subresource="status")
        )
    spec = {"selector": {}, "minAvailable": {"type": 0, "intVal": needed}}
    await site.objects.create(
        policy.PodDisruptionBudget(metadata={"namespace": "default", "name": "b"}, spec=spec)
    )

    def count(budget) -> None:
        budget.status.CopyFrom(budgets.status_of(budget, pods, lambda kind, name: None, 10**18, {}))

    await site.objects.mutate(POD_DISRUPTION_BUDGET, "default", "b", count, subresource="status")
    why = (await preview(site)).immovable.get("statefulset default/db", "")
    assert (f"budget b: it needs {needed} of {len(nodes)} pods" in why) == is_named
    deleting = DrainRequest(node="n1", mode=DrainRequest.PREVIEW, disable_eviction=True)
    assert "budget" not in str((await step(site, deleting)).immovable)


async def test_pods_that_fit_only_one_by_one_are_named(site) -> None:
    await cordon(site, "n3")
    for name in ("db", "web"):
        await site.pod(name, "n1", cpu="600m")
    assert 'pod "web"' in (await preview(site)).immovable["statefulset default/db"]


async def test_uncordoning_ends_a_drain(site) -> None:
    await start(site)
    await cordon(site)
    state = (await preview(site)).state
    await cordon(site, is_cordoned=False)
    progress = await step(site, DrainRequest(node="n1", state=state))
    assert (progress.failures, len((await preview(site)).pods)) == (["the node was uncordoned"], 1)
