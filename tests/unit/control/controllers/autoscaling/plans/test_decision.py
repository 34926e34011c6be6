"""The decisions of an autoscaler, as time passes and pods come and go."""

import pytest

from orchestra.control.controllers.autoscaling.plans.decision import plan
from orchestra.control.controllers.autoscaling.plans.history import AutoscalerHistory
from orchestra.control.controllers.autoscaling.plans.model import AutoscalerObserved, MetricReading, PodUsage
from orchestra.objects.pods.readiness import NODE_NOT_READY
from orchestra.objects.times import time_from_ns
from orchestra.pb import autoscaling, core
from tests.unit.control.controllers.autoscaling.autoscalers import (
    EXTERNAL,
    OBJECT,
    PODS,
    autoscaler,
    conditions,
    metric,
    resource,
)

SECOND = 10**9
NO_WINDOW = {"scaleDown": {"stabilizationWindowSeconds": 0}}
# The cpu of a pod that has no measurement, by its state.
PENDING, STARTING, SILENT = "pending", "starting", "silent"


class Workload:
    """An autoscaler whose pods request 100m, and have served since long ago unless `joined` says otherwise."""

    def __init__(self, replicas: int, *metrics: dict, **spec) -> None:
        self.autoscaler = autoscaler(*metrics, **{"behavior": NO_WINDOW} | spec)
        self.replicas, self.seconds, self.history = replicas, 1000, AutoscalerHistory()
        self.change_pod = lambda pod: None
        self.writes = 0

    def _pod(self, number: int, cpu) -> core.Pod:
        pod = core.Pod(metadata={"name": f"p{number}", "uid": f"p{number}"})
        pod.spec.containers.add(name="main", resources={"requests": {"cpu": {"string": "100m"}}})
        pod.status.phase = "Pending" if cpu == PENDING else "Running"
        pod.status.startTime.CopyFrom(time_from_ns(SECOND))
        ready = str(cpu not in (PENDING, STARTING))
        pod.status.conditions.add(type="Ready", status=ready, lastTransitionTime=time_from_ns(SECOND))
        self.change_pod(pod)
        return pod

    def step(self, *cpus, after: int = 15, window: int = 15, joined=(), **seen) -> int:
        """Decides on pods that use so many millicores, carries the plan out, and returns the replicas."""
        self.seconds += after
        now, pods = self.seconds * SECOND, [self._pod(*each) for each in enumerate(cpus)]
        serving = {
            f"p{at}": 0 for at in range(len(cpus)) if at not in joined and cpus[at] not in (PENDING, STARTING)
        }
        history = AutoscalerHistory(
            **{name: getattr(self.history, name) for name in AutoscalerHistory.__slots__}
            | {"serving": serving}
        )
        loads = {
            f"p{at}": PodUsage(
                now - window * SECOND, window * SECOND, {"main": (cpu, cpu << 20), "side": (7, 0)}
            )
            for at, cpu in enumerate(cpus)
            if isinstance(cpu, int)
        }
        scale = autoscaling.Scale(spec={"replicas": self.replicas}, status={"replicas": len(cpus)})
        scale.status.selector = seen.pop("selector", "app=web")
        self.plan = made = plan(
            AutoscalerObserved(self.autoscaler, scale, now, now, pods, loads, **seen), history
        )
        self.history = made.history
        if made.replicas != self.replicas:
            self.history = self.history.with_change(made.replicas - self.replicas, now)
        if made.report.is_worth_writing():
            self.autoscaler.status.CopyFrom(made.report.status)
            self.writes += 1
        self.replicas = made.replicas
        return made.replicas

    def share(self, total: int, **how) -> int:
        """A step in which all replicas share a load."""
        return self.step(*[total // self.replicas] * self.replicas, **how)

    def reason(self, type_: str) -> str:
        return conditions(self.autoscaler)[type_].reason


@pytest.mark.parametrize(
    ("replicas", "cpus", "expected"),
    [
        (3, (60, 80, 100), 5),
        (5, (10, 30, 50, 25, 25), 3),
        # The tolerance.
        (3, (55, 55, 55), 3),
        (3, (56, 56, 56), 4),
        (10, (45,) * 10, 10),
        # Before a scale-up, pods without a usable value count as idle.
        (3, (200, PENDING, SILENT), 4),
        (3, (140, STARTING, PENDING), 3),
        # Before a scale-down, a pending pod is left out, and one that is not ready uses all that it requests.
        (4, (20, 20, PENDING, PENDING), 1),
        (5, (5, 5, 5, 5, STARTING), 3),
        # A pod that serves without a measurement stops it.
        (5, (5, 5, 5, 5, SILENT), 5),
        # Pods that do not exist yet, and those of a rollout's surge, never turn the direction.
        (8, (100, 100), 8),
        (2, (40, 40, 40, 40), 2),
    ],
)
def test_the_replicas_follow_the_mean_over_the_pods(replicas, cpus, expected):
    assert Workload(replicas).step(*cpus) == expected


@pytest.mark.parametrize(
    ("source", "expected", "value"),
    [
        (resource("cpu", averageValue="40m"), 5, "87m"),
        (resource("memory", averageValue="60Mi"), 3, "80Mi"),
        (resource("cpu", container="main", averageUtilization=40), 4, "80m"),
        (resource("cpu", container="side", averageValue="20m"), 1, "7m"),
    ],
)
def test_resources_of_pods_and_of_containers(source, expected, value):
    web = Workload(2, source)
    web.change_pod = lambda pod: pod.spec.initContainers.add(name="side", restartPolicy="Always")
    assert web.step(80, 80) == expected
    assert f'"{value}"' in str(web.autoscaler.status.currentMetrics[0])


def test_a_pod_level_request_replaces_those_of_the_containers():
    web = Workload(2)
    web.change_pod = lambda pod: setattr(pod.spec.resources.requests["cpu"], "string", "400m")
    assert web.step(300, 300) == 3


def test_the_cpu_of_a_pod_counts_once_its_whole_window_was_ready():
    web = Workload(2)

    def started_lately(pod):
        if pod.metadata.name == "p1":
            pod.status.startTime.seconds, pod.status.conditions[0].lastTransitionTime.seconds = 990, 1010

    web.change_pod = started_lately
    assert (web.step(60, 140), web.step(60, 140)) == (2, 3)


@pytest.mark.parametrize(
    ("source", "items", "expected"),
    [
        (metric(PODS, averageValue="10"), [("p0", 10_000), ("p1", 20_000), ("other", 900_000)], 3),
        (metric(OBJECT, value="10"), [("web", 15_000)], 3),
        (metric(OBJECT, averageValue="10"), [("web", 41_000)], 5),
        (metric(EXTERNAL, value="10"), [("", 2_000), ("", 3_000)], 1),
        (metric(EXTERNAL, averageValue="10"), [("", 10_000), ("", 11_000)], 2),
        (metric(EXTERNAL, averageValue="10"), [("", -(10**40))], 1),
    ],
)
def test_metrics_of_adapters_count_once_for_each_answer(source, items, expected):
    web, readings = Workload(2, source), {0: MetricReading(1010 * SECOND, items)}
    assert web.step(0, 0, readings=readings) == expected
    assert web.step(*[0] * expected, after=1, joined=range(2, 9), readings=readings) == expected


def test_a_failed_metric_stops_a_scale_down_and_no_scale_up():
    web, readings = (
        Workload(3, resource(), metric(EXTERNAL, value="1")),
        {1: MetricReading(0, (), "it is down")},
    )
    assert web.step(1, 1, 1, readings=readings) == 3
    assert web.reason("ScalingActive") == "FailedGetExternalMetric"
    assert web.plan.report.warnings[-1] == (
        "FailedComputeMetricsReplicas",
        "invalid metrics (1 invalid out of 2), first error is: failed to get load external metric value: "
        "unable to get external metric load: it is down",
    )
    assert web.step(70, 70, 70, readings=readings) == 5


def test_without_a_behavior_the_replicas_double_every_15_seconds_and_fall_after_5_minutes():
    web = Workload(1, behavior=None)
    assert [web.share(1000, after=5) for _ in range(10)] == [4, 4, 4, 8, 8, 8, 16, 16, 16, 20]
    assert (web.share(100, after=50), web.reason("AbleToScale")) == (20, "ScaleDownStabilized")
    assert [web.share(100, after=50) for _ in range(5)] == [20, 20, 20, 20, 2]


def test_spikes_add_one_step_however_often_they_come():
    web = Workload(1, behavior=None)
    assert {
        web.share(*each, window=window) for _ in range(30) for *each, window in ((2000, 2), (40, 15))
    } == {4}
    assert web.share(2000) == 8


def test_brief_measurements_that_keep_agreeing_are_believed():
    web = Workload(1, behavior=None)
    assert [web.share(800, window=5) for _ in range(4)] == [4, 4, 8, 16]


def test_a_brief_pause_removes_no_pods():
    assert Workload(3).step(0, 0, 0, window=5) == 3


def _policies(select: str) -> dict:
    policies = [
        {"type": type_, "value": value, "periodSeconds": 30}
        for type_, value in (("Pods", 2), ("Percent", 50))
    ]
    return {"policies": policies, "selectPolicy": select, "stabilizationWindowSeconds": 0}


@pytest.mark.parametrize(
    ("behavior", "total", "sizes", "said"),
    [
        ({"scaleUp": _policies("Max")}, 5000, [15, 15, 23, 23], "ScaleUpLimit"),
        ({"scaleUp": _policies("Min")}, 5000, [12, 12, 14, 14], "ScaleUpLimit"),
        ({"scaleUp": _policies("Disabled")}, 5000, [10] * 4, "ScaleUpLimit"),
        ({"scaleDown": _policies("Max")}, 0, [5, 5, 2, 2], "ScaleDownLimit"),
        ({"scaleDown": _policies("Min")}, 0, [8, 8, 6, 6], "ScaleDownLimit"),
        ({"scaleDown": _policies("Disabled")}, 0, [10] * 4, "ScaleDownLimit"),
        ({"scaleUp": {"stabilizationWindowSeconds": 40}}, 5000, [10, 10, 10, 20], "ScaleUpLimit"),
        ({"scaleDown": {"stabilizationWindowSeconds": 40}}, 0, [10, 10, 10, 1], "TooFewReplicas"),
        ({"scaleUp": {"tolerance": "0.01"}}, 520, [11] * 4, "DesiredWithinRange"),
        (
            {"scaleDown": {"tolerance": "0.5", "stabilizationWindowSeconds": 0}},
            300,
            [10] * 4,
            "DesiredWithinRange",
        ),
        ({}, 5000, [20, 30, 30, 30], "TooManyReplicas"),
    ],
)
def test_behaviors(behavior, total, sizes, said):
    web = Workload(10, behavior=behavior)
    assert ([web.share(total) for _ in sizes], web.reason("ScalingLimited")) == (sizes, said)


def test_a_window_begins_again_after_a_time_without_measurements():
    web = Workload(4, behavior={"scaleDown": {"stabilizationWindowSeconds": 40}})
    web.share(200)
    assert (web.step(*[SILENT] * 4), web.reason("ScalingActive"), web.writes) == (4, "ValidMetricFound", 1)
    assert (web.step(*[SILENT] * 4, after=60), web.reason("ScalingActive")) == (4, "FailedGetResourceMetric")
    assert [web.share(10) for _ in range(4)] == [4, 4, 4, 1]


@pytest.mark.parametrize(
    ("replicas", "seen", "expected", "said"),
    [
        (40, {}, 30, "above Spec.MaxReplicas"),
        (1, {}, 2, "below Spec.MinReplicas"),
        (0, {}, 0, "the replica count of the target is zero"),
        (0, {"is_asleep": True}, 0, "the target is asleep"),
        (2, {"selector": ""}, 2, "is missing a selector"),
        (2, {"selector": "a in"}, 2, "couldn't convert selector"),
        (
            2,
            {"overlapping_autoscalers": ["api"]},
            2,
            "controlled by multiple HPAs: [default/api default/web]",
        ),
    ],
)
def test_what_comes_before_the_metrics(replicas, seen, expected, said):
    web = Workload(replicas, minReplicas=2)
    assert web.step(500, **seen) == expected
    assert said in web.plan.reason + "".join(each.message for each in web.autoscaler.status.conditions)


@pytest.mark.parametrize(
    ("source", "said"),
    [
        (resource("memory"), "missing request for memory in container main of Pod p0"),
        (resource("ephemeral-storage"), "only cpu and memory are measured"),
        (resource(container="typo"), "no pod of the target has a container named typo"),
    ],
)
def test_a_mistake_is_reported_at_once(source, said):
    web = Workload(1, source)
    web.step(SILENT)
    assert conditions(web.autoscaler)["ScalingActive"].message.endswith(said)


def test_the_status_follows_the_load_and_not_its_noise():
    web = Workload(1, resource(), resource("memory", averageValue="1Gi"))
    for cpu in (0, 3, 0, 1, 2, 0):
        web.step(cpu)
    assert web.writes == 1
    for cpu in (40, 42, 38, 45):
        web.step(cpu)
    assert (web.writes, web.autoscaler.status.currentMetrics[0].resource.current.averageUtilization) == (
        3,
        45,
    )


def test_spikes_do_not_keep_the_replicas_of_a_load_that_has_passed():
    web = Workload(20, behavior=None)
    for _ in range(8):
        for _ in range(7):
            web.share(40)
        web.share(2000, window=2)
    assert web.replicas == 4


def test_a_young_pod_calls_for_no_more_pods_than_the_older_ones_do():
    def step(*cpus, ready_at=990):
        web = Workload(3)

        def started_lately(pod):
            if pod.metadata.name == "p2":
                pod.status.conditions[0].lastTransitionTime.seconds = ready_at

        web.change_pod = started_lately
        return web.step(*cpus)

    assert (step(20, 20, 500), step(100, 100, 500), step(20, 20, 500, ready_at=900)) == (3, 6, 7)


def test_a_pod_on_a_node_that_stays_lost_stops_a_scale_down_for_five_minutes():
    web = Workload(9)

    def lost(pod):
        if pod.metadata.name == "p8":
            ready = pod.status.conditions[0]
            ready.reason, ready.lastTransitionTime.seconds = NODE_NOT_READY, 1000

    web.change_pod = lost
    assert [web.step(*[0] * 8, STARTING, after=200) for _ in range(2)] == [9, 2]


@pytest.mark.parametrize(("window", "expected"), [(1, 4), (15, 2)])
def test_only_a_lasting_pause_restarts_the_window_of_a_scale_up(window, expected):
    web = Workload(2, behavior={"scaleUp": {"stabilizationWindowSeconds": 50}})
    assert [web.share(200) for _ in range(3)] == [2, 2, 2]
    assert web.share(100, after=5, window=window) == 2
    assert web.share(200, after=20) == expected


def test_a_brief_pause_removes_no_pod():
    web = Workload(4)
    assert web.share(200) == 4
    assert web.share(0, after=5, window=1) == 4
    assert web.share(0) == 1
