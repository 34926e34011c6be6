"""The steps of a reboot, its record and its window."""

from dataclasses import replace
from datetime import datetime
from functools import partial

import pytest

from orchestra.control.scheduling.algorithm.fit_check import why_unplaced
from orchestra.features.maintenance.control.plans.reboots import STAGE_SECONDS, RebootObserved, plan
from orchestra.features.maintenance.control.windows import parse_window
from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects.nodes.reboots import (
    ANNOTATION,
    CANCELLED,
    DONE,
    DRAINING,
    FAILED,
    REBOOTING,
    RETURNING,
    WAITING,
    Reboot,
    reboot_of,
    write_reboot,
)
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.volumes import set_node
from orchestra.objects.volumes.copies import REPLICATED_PARAMETERS
from orchestra.objects.volumes.failover_readiness import REPLICA_STATE
from orchestra.objects.workloads.replacements import Workload
from orchestra.pb import core, policy
from tests.mirrored_volumes import RESYNCING, mirrored_volume, supporting_node
from tests.unit.features.volume_copies.plans.test_planner import World
from tests.unit.objects.workloads import node, workload


def cluster(stage: str, places: str, **record) -> RebootObserved:
    """Node a is at a stage, and b waits for its turn."""
    nodes, (owner, pods) = [node("a"), node("b")], workload("web", places)
    begun = Reboot("1", cordoned=True, ready={"web": 2}).at(stage, 0)
    write_reboot(nodes[0], replace(begun, **record))
    write_reboot(nodes[1], Reboot("2"))
    return RebootObserved(
        10,
        nodes,
        lambda name: [pod for pod in pods if pod.spec.nodeName == name],
        {"web": Workload(owner, pods)}.get,
        is_daemon_set="daemon".__eq__,
        masters=3,
    )


@pytest.mark.parametrize(
    ("stage", "places", "record", "after", "evicted"),
    [
        (WAITING, "aa", {}, DRAINING, 0),
        (DRAINING, "aa", {}, DRAINING, 1),
        (DRAINING, "aB", {}, DRAINING, 0),
        (DRAINING, "a?", {}, DRAINING, 1),
        (DRAINING, "bB", {}, DRAINING, 0),
        (DRAINING, "bbB", {}, REBOOTING, 0),
        (DRAINING, "b?", {}, REBOOTING, 0),
        (DRAINING, "bb", {"masters": 4}, DRAINING, 0),
        (DRAINING, "aa", {"automatic": True}, CANCELLED, 0),
        (DRAINING, "aa", {"cordoned": False}, CANCELLED, 0),
        # These pods are younger than the cordon.
        (DRAINING, "aa", {"since": -STAGE_SECONDS}, REBOOTING, 0),
        (DRAINING, "bB", {"since": -STAGE_SECONDS}, FAILED, 0),
        (REBOOTING, "bb", {}, REBOOTING, 0),
        (REBOOTING, "bb", {"boot_id": "former"}, RETURNING, 0),
        (RETURNING, "b?", {}, RETURNING, 0),
        (RETURNING, "bA", {}, RETURNING, 0),
        (RETURNING, "ba", {"ready": {"daemon": 1}}, RETURNING, 0),
        (RETURNING, "ba", {}, DONE, 0),
    ],
)
def test_steps(stage, places, record, after, evicted) -> None:
    (step,) = plan(cluster(stage, places, **record))
    assert (step.node.metadata.name, step.reboot.stage, len(step.evict)) == ("a", after, evicted)
    assert step.send_command == (stage == after == REBOOTING)


def test_the_agent_gets_no_command_if_the_requester_reboots_the_machine() -> None:
    (step,) = plan(cluster(REBOOTING, "bb", external=True))
    assert (step.reboot.stage, step.send_command) == (REBOOTING, False)


def test_the_last_ready_pod_outwaits_a_back_off() -> None:
    owner, (last, _) = workload("web", "aa")
    owner.status.conditions.add(type="ReplicaFailure", reason="BackOff", message="Back-off creating pods")
    assert Workload(owner, [last]).why_not_to_evict(last)


def test_a_failure_halts_the_others() -> None:
    (step,) = plan(cluster(FAILED, "bb"))
    assert step.reboot == Reboot("2", message="the reboot of a has failed: repeat or cancel it")


@pytest.mark.parametrize(("force", "first"), [(False, "b"), (True, "a")])
def test_a_pod_that_would_not_start_again_holds_up_its_node_only(force: bool, first: str) -> None:
    found = cluster(WAITING, "a", force=force)
    found.pods_on("a")[0].metadata.ClearField("ownerReferences")
    found.pods_on("a")[0].spec.restartPolicy = "Never"
    assert [step.node.metadata.name for step in plan(found)] == [first]


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", '{"stage":"Done","since":"x"}', '{"stage":"Done","ready":{"a":[]}}']
)
def test_a_damaged_record_is_a_failure(text: str) -> None:
    damaged = node("a")
    damaged.metadata.annotations[ANNOTATION] = text
    assert reboot_of(damaged).stage == FAILED


@pytest.mark.parametrize(
    ("window", "is_open"),
    [
        ("01:00-02:00", True),
        ("00:00-01:00", False),
        ("sat 23:00-02:00", True),
        ("sun 23:00-02:00", False),
        ("sat,sun 02:00-03:00 Europe/Berlin", True),
        ("mon-fri 00:00-00:00", False),
    ],
)
def test_windows_on_a_sunday_at_one(window: str, is_open: bool) -> None:
    assert (
        parse_window(window).is_open(int(datetime.fromisoformat("2026-01-04T01:00Z").timestamp())) == is_open
    )


def give_empty_dir(pod: core.Pod, medium: str = "") -> None:
    pod.spec.volumes.add(name="scratch").volumeSource.emptyDir.medium = medium


def give_folder(pod: core.Pod, path: str) -> None:
    pod.spec.volumes.add(name="folder").volumeSource.hostPath.path = path
    pod.spec.containers.add().volumeMounts.add(name="folder", mountPath="/data")


@pytest.mark.parametrize(
    ("change", "stays"),
    [
        (give_empty_dir, True),
        (partial(give_empty_dir, medium="Memory"), False),
        (partial(give_folder, path="/srv/photos"), True),
        (partial(give_folder, path="/etc/localtime"), False),
        (lambda pod: pod.metadata.annotations.update({DOCKER_OPTIONS: "{}"}), True),
        (lambda pod: pod.metadata.ClearField("ownerReferences"), True),
        (lambda pod: pod.spec.nodeSelector.update({"disk": "large"}), True),
    ],
)
def test_a_pod_that_cannot_move_or_would_lose_files_stays(change, stays: bool) -> None:
    found = replace(
        cluster(DRAINING, "abb"), why_unplaced=lambda pod, node, present: why_unplaced([pod], node, present)
    )
    change(found.pods_on("a")[0])
    (step,) = plan(found)
    assert (step.reboot.stage, len(step.evict)) == ((REBOOTING, 0) if stays else (DRAINING, 1))


@pytest.mark.parametrize(("allowed", "stage"), [(1, DRAINING), (2, REBOOTING)])
def test_the_pods_that_stay_count_against_their_budget(allowed: int, stage: str) -> None:
    budget = policy.PodDisruptionBudget(metadata={"namespace": "default", "name": "web"})
    budget.spec.selector.SetInParent()
    budget.status.disruptionsAllowed = allowed
    found = replace(cluster(DRAINING, "aa"), budgets=lambda: [budget])
    for pod in found.pods_on("a"):
        give_empty_dir(pod)
    (step,) = plan(found)
    assert (step.reboot.stage, step.evict) == (stage, [] if stage == DRAINING else ())


@pytest.mark.parametrize(
    ("standing", "now", "stage"),
    [("owed", 10, DRAINING), ("whole", 10, REBOOTING), ("owed", 1500, REBOOTING)],
)
def test_a_reboot_waits_a_while_for_the_last_copy(standing: str, now: int, stage: str) -> None:
    volume = World().volume
    set_node(volume, "a")
    volume.metadata.annotations[REPLICA_STATE] = standing
    found = replace(cluster(DRAINING, "bb"), now=now, volumes=lambda: [volume])
    observed = VolumeObserved(
        volume, [], lambda: found.nodes, lambda _: None, REPLICATED_PARAMETERS, 0, now, 0
    )
    (step,) = plan(replace(found, observe=lambda _: observed))
    assert step.reboot.stage == stage


@pytest.mark.parametrize(
    ("why_degraded", "is_peer_ready", "force", "waits"),
    [
        ("", True, False, False),
        (RESYNCING, True, True, True),
        ("node b, which has the second copy, is not connected", True, False, True),
        ("node b, which has the second copy, is not connected", False, False, True),
        ("node b, which has the second copy, is not connected", False, True, False),
        ("", False, False, True),
        ("node b: the disk is full", True, False, False),
    ],
)
def test_a_primary_waits_for_its_second_copy(why_degraded, is_peer_ready, force, waits) -> None:
    found = cluster(WAITING, "aa", force=force)
    nodes = [found.nodes[0], supporting_node("b", is_ready=is_peer_ready)]
    (step,) = plan(replace(found, nodes=nodes, volumes=lambda: [mirrored_volume(why_degraded)]))
    assert step.reboot.stage == (WAITING if waits else DRAINING)
    assert step.reboot.message.startswith("claim default/data is not redundant: ") == waits
