"""What a node keeps of deleted pods, and for how long."""

import random

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pods.kept_logs.archive import LogArchive
from orchestra_agent.pods.kept_logs.retention import PODS_MAX, Entry, Limits, is_from, surplus
from orchestra_agent.volumes.directory import PodDirectory

LIMITS = Limits(age_seconds=10_000, size_bytes=1 << 20)
ENTRY = Entry("u", "shop", "Job/a", created=100, revision=50, deleted=0, has_failed=False, size_bytes=10)


def records(*lines):
    return "".join(f"2026-01-01T00:00:00.000000000Z stdout F {line}\n" for line in lines)


def delete(tmp_path, files, uid="u", phase="", grace=0, now=0, **status):
    owner = {"kind": "Job", "name": "backup-29981460", "controller": True}
    metadata = {
        "namespace": "shop",
        "name": "p",
        "uid": uid,
        "deletionGracePeriodSeconds": grace,
        "resourceVersion": "7",
        "ownerReferences": [owner],
    }
    pod = core.Pod(metadata=metadata, spec={"containers": [{"name": "c"}]})
    directory = PodDirectory.of(tmp_path, pod)
    directory.make(pod)
    for name, text in files.items():
        (directory.logs / "c" / name).write_text(text)
    # The copy that a node has after a reboot lacks it.
    pod.metadata.resourceVersion = ""
    final = core.PodStatus(phase=phase, containerStatuses=[{"name": "c", **status}])
    LogArchive(tmp_path / "archive").add(pod, final, directory, LIMITS, now)
    directory.remove()


def find(tmp_path, **request):
    query = wire.DeletedPodsQuery(
        request={"namespace": "shop", **request}, namespace={"revision": 7}, with_last_lines=True
    )
    return LogArchive(tmp_path / "archive").find(query)


@pytest.mark.parametrize("last_output", ["", records("starting")])
def test_the_failed_run_is_shown_rather_than_the_one_that_the_deletion_stopped(tmp_path, last_output):
    ends = {"state": {"terminated": {"exitCode": 143}}, "lastState": {"terminated": {"exitCode": 3}}}
    delete(tmp_path, {"1.log": records("refused"), "2.log": last_output}, restartCount=1, **ends)
    (pod,) = find(tmp_path, workload="CronJob/backup")
    run = pod.runs[-1]
    assert (run.exit_code, run.last_lines, run.is_previous) == (3, "refused\n", bool(last_output))
    assert not find(tmp_path, namespace="other")
    assert not find(tmp_path, label_selector="app=web")


@pytest.mark.parametrize(("phase", "exit_code", "grace"), [("Failed", 137, 0), ("Succeeded", 0, 30)])
def test_a_pod_stopped_at_its_jobs_deadline_outlasts_successes(tmp_path, phase, exit_code, grace):
    files = {"1.log": records("x")}
    delete(tmp_path, files, "late", phase, grace, state={"terminated": {"exitCode": exit_code}})
    for number in range(1, 12):
        delete(tmp_path, files, str(number), "Succeeded", now=number)
    assert {pod.uid for pod in find(tmp_path)} == {"late", *map(str, range(2, 12))}


def test_the_end_of_a_rotated_log_is_kept_in_whole_lines(tmp_path):
    delete(tmp_path, {"1.log.1": records(*range(9000)), "1.log": records(9000)})
    kept = (tmp_path / "archive/u/c.log").read_text()
    assert kept == records(*range(9001 - kept.count("\n"), 9001))
    assert 0 <= LIMITS.size_bytes / 8 - len(kept) < len(records(9000))
    assert find(tmp_path)[0].runs[0].is_truncated


def test_a_pod_that_lost_its_directory_in_a_shutdown_keeps_its_logs(tmp_path):
    delete(tmp_path, {"1.log": records("before")})
    delete(tmp_path, {})
    assert find(tmp_path)[0].runs[0].last_lines == "before\n"


@pytest.mark.parametrize("content", [b"", b"\xff\xff"])
def test_a_damaged_record_costs_only_its_own_pod(tmp_path, content):
    for uid in ("good", "torn"):
        delete(tmp_path, {"1.log": records("x")}, uid)
    (tmp_path / "archive/torn/pod").write_bytes(content)
    assert [pod.uid for pod in find(tmp_path)] == ["good"]
    assert not (tmp_path / "archive/torn").exists()


@pytest.mark.parametrize("content", [b"", b"\0" * 100, b"\xa7\n" * 50, None])
def test_a_damaged_log_does_not_hide_the_others(tmp_path, content):
    for uid in ("good", "torn"):
        delete(tmp_path, {"1.log": records("x")}, uid)
    path = tmp_path / "archive/torn/c.log"
    path.unlink()
    if content is None:
        path.mkdir()
    else:
        path.write_bytes(content)
    assert [pod.uid for pod in find(tmp_path) if pod.runs[0].last_lines == "x\n"] == ["good"]


def test_an_unwritable_archive_does_not_fail_the_deletion(tmp_path):
    (tmp_path / "archive").touch()
    delete(tmp_path, {"1.log": records("x")})
    assert not find(tmp_path)


def test_a_later_namespace_of_the_same_name_does_not_inherit_a_pod():
    assert is_from(ENTRY, wire.NamespaceCreation(time=100, revision=49))
    assert not is_from(ENTRY, None)
    assert not is_from(ENTRY, wire.NamespaceCreation(time=100, revision=51))
    assert not is_from(ENTRY, wire.NamespaceCreation(time=101, revision=9))
    assert not is_from(ENTRY._replace(revision=0), wire.NamespaceCreation(time=100, revision=9))


@pytest.mark.parametrize("seed", range(20))
def test_the_limits_hold_and_a_flood_pushes_out_neither_a_failure_nor_a_neighbour(seed):
    rng = random.Random(seed)
    workloads, size = rng.choice([1, 900]), rng.choice([100, 100_000])
    precious = {ENTRY._replace(workload="0", has_failed=True), ENTRY._replace(namespace="quiet")}
    flood = [
        ENTRY._replace(workload=str(rng.randrange(workloads)), deleted=time, size_bytes=rng.randrange(size))
        for time in range(1, 600)
    ]
    entries = {*precious, *flood}
    kept = entries - set(surplus(entries, LIMITS, now=600))
    assert kept >= {*precious, flood[-1]}
    assert len(kept) <= min(PODS_MAX, 10 * workloads + 2)
    assert sum(each.size_bytes for each in kept) <= LIMITS.size_bytes
    assert set(surplus(kept, LIMITS, now=LIMITS.age_seconds)) == precious
