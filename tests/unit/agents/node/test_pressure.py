"""Eviction thresholds, victims and messages."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import UsageError
from orchestra.objects.pods.static_pods import FROM_FILE, SOURCE
from orchestra.pb import core
from orchestra_agent.node.pressure import (
    CRITICAL_PRIORITY,
    MIB,
    Candidate,
    EvictionSignal,
    PressureReading,
    Shortage,
    is_worth_stopping,
    message,
    parse_thresholds,
    pids_max,
    request_of,
    shortages,
    threshold,
    victim,
)
from orchestra_agent.pods.provisioning import pressure_failure

GIB = 1024 * MIB


@pytest.mark.parametrize(
    ("signal", "capacity", "said", "wanted"),
    [
        (EvictionSignal.MEMORY, 512 * MIB, None, 512 * MIB * 15 // 100),
        (EvictionSignal.MEMORY, 8 * GIB, None, 100 * MIB),
        (EvictionSignal.DISK, 8 * GIB, None, 8 * GIB // 10),
        (EvictionSignal.DISK, 4096 * GIB, None, GIB),
        (EvictionSignal.DISK, 100 * GIB, "10%", 10 * GIB),
        (EvictionSignal.MEMORY, 8 * GIB, "1Gi", GIB),
        (EvictionSignal.INODES, 0, "5%", 0),
    ],
)
def test_threshold(signal: EvictionSignal, capacity: int, said: str | None, wanted: int) -> None:
    assert threshold(signal, {signal: said} if said else {}, capacity) == wanted


def test_parse_thresholds() -> None:
    said = parse_thresholds(["memory.available<100Mi", "nodefs.available<10%"])
    assert said == {EvictionSignal.MEMORY: "100Mi", EvictionSignal.DISK: "10%"}
    for wrong in ("memory<1Gi", "memory.available", "memory.available<lots"):
        with pytest.raises(UsageError):
            parse_thresholds([wrong])


def test_memory_shortage_comes_first() -> None:
    capacity = {
        EvictionSignal.MEMORY: GIB,
        EvictionSignal.DISK: 10 * GIB,
        EvictionSignal.INODES: 0,
        EvictionSignal.PIDS: 32768,
    }
    free = {
        EvictionSignal.MEMORY: 10 * MIB,
        EvictionSignal.DISK: MIB,
        EvictionSignal.INODES: 0,
        EvictionSignal.PIDS: 30000,
    }
    assert [each.signal for each in shortages(PressureReading(capacity, free), {})] == [
        EvictionSignal.MEMORY,
        EvictionSignal.DISK,
    ]
    assert shortages(PressureReading(capacity, capacity), {}) == []


@pytest.mark.parametrize(
    ("pods", "first"),
    [
        ([("modest", 0, 5, 10), ("greedy", 0, 11, 10)], "greedy"),
        ([("greedy", 0, 90, 10), ("unimportant", -1, 11, 10)], "unimportant"),
        ([("large", 0, 90, 50), ("above", 0, 60, 10)], "above"),
        ([("important", 5, 9, 10), ("usual", 0, 1, 10)], "usual"),
        ([("system", CRITICAL_PRIORITY, 90, 0)], None),
        ([("idle", 0, 0, 0)], None),
    ],
)
def test_victim(pods: list[tuple[str, int, int, int]], first: str | None) -> None:
    chosen = victim(Candidate(*each) for each in pods)
    assert (chosen.uid if chosen else None) == first


@given(st.lists(st.tuples(st.integers(-9, 9), st.integers(1, 99), st.integers(0, 99)), min_size=1))
def test_pods_above_their_requests_are_evicted_first(pods: list[tuple[int, int, int]]) -> None:
    candidates = [Candidate(str(index), *each) for index, each in enumerate(pods)]
    chosen = victim(candidates)
    assert chosen is not None
    if chosen.used <= chosen.requested:
        assert all(each.used <= each.requested for each in candidates)


def test_pods_are_ranked_by_pod_level_requests_sidecars_and_overhead() -> None:
    pod = core.Pod()
    pod.spec.overhead["memory"].string = "1Mi"
    main = pod.spec.containers.add(name="main")
    assert request_of(pod, "memory") == 0
    main.resources.requests["memory"].string = "10Mi"
    sidecar = pod.spec.initContainers.add(name="side", restartPolicy="Always")
    sidecar.resources.requests["memory"].string = "20Mi"
    assert request_of(pod, "memory") == 31 * MIB
    pod.spec.resources.requests["memory"].string = "100Mi"
    assert request_of(pod, "memory") == 101 * MIB
    assert request_of(pod, "ephemeral-storage") == 0


def test_eviction_message() -> None:
    short = Shortage(EvictionSignal.MEMORY, 100 * MIB, 50 * MIB)
    chosen = Candidate("u", 0, 300 * MIB, 100 * MIB, (("a", 250 * MIB, 50 * MIB), ("b", 50 * MIB, 50 * MIB)))
    assert message(short, chosen) == (
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. "
        "Container a was using 250Mi, request is 50Mi, has larger consumption of memory. "
    )


@pytest.mark.parametrize(("numbers", "threads", "most"), [(32768, 6805, 6805), (32768, 127432, 32768)])
def test_maximum_of_processes(tmp_path: Path, numbers: int, threads: int, most: int) -> None:
    (tmp_path / "pid_max").write_text(f"{numbers}\n")
    (tmp_path / "threads-max").write_text(f"{threads}\n")
    assert pids_max(tmp_path) == most


def test_a_pod_with_claims_goes_only_if_that_helps_the_disk() -> None:
    short = Shortage(EvictionSignal.DISK, 300 * MIB, 0)
    assert not is_worth_stopping(Candidate("db", 0, MIB, 0), short)
    assert is_worth_stopping(Candidate("db", 0, 30 * MIB, 0), short)


PODS = {
    "best-effort": {"spec": {"containers": [{}]}},
    "burstable": {"spec": {"containers": [{"resources": {"requests": {"cpu": {"string": "1"}}}}]}},
    "tolerant": {"spec": {"tolerations": [{"operator": "Exists"}]}},
    "tolerates-no-execute": {"spec": {"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}},
    "critical": {"spec": {"priority": CRITICAL_PRIORITY}},
    "static": {"metadata": {"annotations": {SOURCE: FROM_FILE}}},
}


@pytest.mark.parametrize(
    ("conditions", "admitted"),
    [
        ([], list(PODS)),
        (["MemoryPressure"], ["burstable", "tolerant", "critical", "static"]),
        (["DiskPressure"], ["critical", "static"]),
        (["PIDPressure"], ["critical", "static"]),
        (["MemoryPressure", "PIDPressure"], ["critical", "static"]),
    ],
)
def test_which_pods_a_node_under_pressure_admits(conditions: list[str], admitted: list[str]) -> None:
    assert [name for name in PODS if pressure_failure(core.Pod(**PODS[name]), conditions) is None] == admitted
