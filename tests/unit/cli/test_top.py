"""The rows of `top`, in kubectl's format."""

from orchestra.cli.verbs.top import node_rows, pod_rows
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.runtime.contract import ResourceUsage
from orchestra_agent.server.monitoring.rates import UsageSnapshot, rates

MIB = 1 << 20


def used(cpu: int, mebibytes: int) -> metrics.Usage:
    return metrics.Usage(cpu_millis=cpu, memory_bytes=mebibytes * MIB)


def pod(name: str, *containers: tuple[int, int]) -> metrics.PodUsage:
    found = metrics.PodUsage(namespace="default", name=name, usage=used(*map(sum, zip(*containers))))  # noqa: B905
    for number, each in enumerate(containers):
        found.containers.add(name=f"c{number}", usage=used(*each))
    return found


def test_nodes_show_their_share_of_allocatable() -> None:
    room = {"allocatable_cpu_millis": 4000, "allocatable_memory_bytes": 1000 * MIB}
    nodes = [
        metrics.NodeUsage(name="a", **room),
        metrics.NodeUsage(name="c", usage=used(1000, 100), **room),
        metrics.NodeUsage(name="b", usage=used(500, 250), **room),
    ]
    unknown = ["a", *["<unknown>"] * 4]
    b, c = ["b", "500m", "12%", "250Mi", "25%"], ["c", "1000m", "25%", "100Mi", "10%"]
    assert node_rows(nodes) == [b, c, unknown]
    assert node_rows(nodes, "cpu") == [c, b, unknown]


def test_pods_containers_and_their_sum() -> None:
    pods = [pod("x", (1, 10), (2, 5)), pod("w", (1, 20))]
    assert pod_rows(pods) == [["default", "w", "1m", "20Mi"], ["default", "x", "3m", "15Mi"]]
    assert [row[1] for row in pod_rows(pods, by="cpu")] == ["x", "w"]
    assert [row[1:3] for row in pod_rows(pods, containers=True)] == [["w", "c0"], ["x", "c0"], ["x", "c1"]]
    assert pod_rows(pods, total=True)[-2:] == [["", "", "________", "________"], ["", "", "4m", "35Mi"]]


def test_two_readings_make_a_rate() -> None:
    before = UsageSnapshot(
        1_000_000_000, {"p/a/1": ResourceUsage(500, MIB, 1), "p": ResourceUsage(700, 2 * MIB, 1)}
    )
    after = UsageSnapshot(
        3_000_000_000,
        {
            "p/a/1": ResourceUsage(1500, 3 * MIB, 2),
            "p/b/1": ResourceUsage(100, MIB, 1),
            "p": ResourceUsage(1800, 5 * MIB, 3),
        },
    )
    (found,) = rates(before, after)
    assert found.uid == "p"
    assert found.usage == metrics.Usage(cpu_millis=550, memory_bytes=5 * MIB, processes=3)
    assert [(c.name, c.usage.cpu_millis) for c in found.containers] == [("a", 500), ("b", 50)]


def test_without_groups_a_pod_is_the_sum_of_its_containers() -> None:
    usage = {"p/a/1": ResourceUsage(100, MIB, 1), "p/b/1": ResourceUsage(100, MIB, 2)}
    (found,) = rates(UsageSnapshot(1, {}), UsageSnapshot(1_000_000_001, usage))
    assert found.usage == metrics.Usage(cpu_millis=200, memory_bytes=2 * MIB, processes=3)
