"""A kubelet's pages show what an agent has measured, and nothing else."""

from orchestra.kubelet.usage_pages import KubeletPages
from orchestra.pb import core, meta
from orchestra.pb import metrics_v1_pb2 as metrics

POD = core.Pod(metadata=meta.ObjectMeta(name="web", namespace="default", uid="u"))


def test_times_are_in_seconds_and_unknown_pods_are_left_out():
    counters = [metrics.Counters(uid=uid, container="c", values={"cpu_ns": 1_500_000_000}) for uid in "uv"]
    lines = KubeletPages("n", [POD], metrics.NodeStats(counters=counters), 0).cadvisor().text().splitlines()
    assert lines[1:] == [
        "# TYPE container_cpu_usage_seconds_total counter",
        'container_cpu_usage_seconds_total{container="c",id="/kubepods/podu/c",image="node",name="u/c",'
        'namespace="default",pod="web"} 1.5',
    ]


def test_a_container_that_ends_during_the_measurement_is_left_out():
    rates = metrics.PodUsage(uid="u", containers=[metrics.ContainerUsage(name=name) for name in "ab"])
    counters = [metrics.Counters(uid="u", container=name, values={"cpu_ns": 1}) for name in ("a", "")]
    (pod,) = KubeletPages("n", [POD], metrics.NodeStats(pods=[rates], counters=counters), 0).summary()["pods"]
    assert [each["name"] for each in pod["containers"]] == ["a"]


def test_running_pods_are_those_with_processes_whatever_the_store_has():
    counters = [
        metrics.Counters(values={"cpu_ns": 1}),
        metrics.Counters(uid="v", container="c", values={"cpu_ns": 1}),
        metrics.Counters(uid="v", namespace="default", name="deleted", values={"cpu_ns": 1}),
    ]
    (pod,) = KubeletPages("n", [POD], metrics.NodeStats(counters=counters), 0).running_pods()
    assert (pod.metadata.name, [each.name for each in pod.spec.containers]) == ("deleted", ["c"])
