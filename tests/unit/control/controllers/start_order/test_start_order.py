"""Start order: the pure plan, and the controller on a small cluster."""

import asyncio
from dataclasses import replace

import pytest

from orchestra.base.errors import Invalid
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.start_order.dependencies import WorkloadObserved, obstacle_of
from orchestra.control.controllers.start_order.plan import OPTIONAL_WAIT_NS, NamespaceObserved, plan
from orchestra.control.controllers.start_order.reconciler import StartOrderReconciler
from orchestra.informers import Informers
from orchestra.objects.kinds import DEPLOYMENT, JOB, POD
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import (
    CONFIG_HASH_LABEL,
    DEPENDS_ON,
    EXCLUSIVE,
    SERVICE_LABEL,
    START_ORDER_GATE,
    Dependency,
    format_dependencies,
)
from orchestra.pb import apps, batch, core
from tests.unit.control.controllers.cluster import deployment, template

RUNNING = {"state": {"running": {}}}
CRASHED = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 3}}}
EXITED = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 0}}}
NO_IMAGE = {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
CREATING = {"state": {"waiting": {"reason": "ContainerCreating"}}}
READY = [{"type": "Ready", "status": "True"}]
UNHEALTHY = [{"type": "health.orchestra.dev/main", "reason": "Unhealthy"}]


def pod(container=RUNNING, conditions=(), revision="new", phase="Running", **metadata):
    metadata = {"name": "p", "labels": {"controller-revision-hash": revision}, **metadata}
    status = {"phase": phase, "containerStatuses": [container], "conditions": conditions}
    return core.Pod(metadata=metadata, spec={"nodeName": "n1"}, status=status)


def stateful_set(*pods, replicas=1, generation=0, strategy="RollingUpdate"):
    spec = {"replicas": replicas, "updateStrategy": {"type": strategy}}
    workload = apps.StatefulSet(
        metadata={"generation": generation}, spec=spec, status={"updateRevision": "new"}
    )
    return WorkloadObserved(workload, pods)


def daemon_set(*pods, desired=3):
    revisions = [
        apps.ControllerRevision(metadata={"name": f"agent-{name}"}, revision=number)
        for name, number in (("new", 2), ("old", 1))
    ]
    return WorkloadObserved(apps.DaemonSet(status={"desiredNumberScheduled": desired}), pods, revisions)


def job(*pods, outcome=""):
    conditions = [{"type": outcome, "status": "True", "reason": "Limit"}] if outcome else []
    return WorkloadObserved(batch.Job(status={"conditions": conditions}), pods)


@pytest.mark.parametrize(
    ("observed", "condition", "wanted"),
    [
        (None, "started", ("it does not exist", True)),
        (stateful_set(pod()), "started", None),
        (stateful_set(pod(CRASHED)), "started", None),
        (stateful_set(pod(CREATING)), "started", ("pod p has not started", False)),
        (stateful_set(pod(NO_IMAGE)), "started", ("pod p is in the state ImagePullBackOff", True)),
        (stateful_set(pod()), "healthy", ("pod p is not ready", False)),
        (stateful_set(pod(conditions=UNHEALTHY)), "healthy", ("pod p is unhealthy", True)),
        (stateful_set(pod(CRASHED)), "healthy", ("pod p has exited with status 3", True)),
        (stateful_set(pod(conditions=READY)), "healthy", None),
        (stateful_set(pod(conditions=READY), replicas=2), "healthy", ("it lacks pods", False)),
        (stateful_set(pod(deletionTimestamp={"seconds": 1})), "started", ("it lacks pods", False)),
        (stateful_set(replicas=0), "healthy", None),
        (stateful_set(pod(), generation=1), "started", ("its pods are being updated", False)),
        (stateful_set(pod(revision="old")), "started", ("its pods are being updated", False)),
        (stateful_set(pod(revision="old"), strategy="OnDelete"), "started", None),
        (stateful_set(pod(EXITED)), "completed", None),
        (stateful_set(pod()), "completed", ("pod p has not completed", False)),
        (daemon_set(pod(), pod()), "started", None),
        (daemon_set(pod(), pod(revision="old")), "started", ("its pods are being updated", False)),
        (daemon_set(), "started", ("it lacks pods", False)),
        (daemon_set(desired=0), "started", None),
        (job(outcome="Complete"), "completed", None),
        (job(outcome="Complete"), "started", None),
        (job(outcome="Failed"), "completed", ("it has failed (Limit)", True)),
        (job(pod(CRASHED, phase="Failed"), outcome="Failed"), "started", None),
        (job(pod(conditions=READY)), "healthy", None),
        (job(pod(conditions=UNHEALTHY)), "healthy", ("pod p is unhealthy", True)),
        (job(pod(CRASHED, phase="Failed"), pod(CREATING)), "started", ("pod p has not started", False)),
        (job(pod(CRASHED)), "completed", ("it has not completed", False)),
        (job(pod(NO_IMAGE)), "completed", ("pod p is in the state ImagePullBackOff", True)),
    ],
)
def test_a_workload_meets_a_condition(observed, condition, wanted):
    assert obstacle_of(observed, condition) == wanted


def gate(metadata, spec, *dependencies, exclusive=""):
    """Adds the gate to a pod or a template. `exclusive` is the configuration's hash."""
    spec.schedulingGates.add(name=START_ORDER_GATE)
    metadata.annotations[DEPENDS_ON] = format_dependencies(dependencies)
    if exclusive:
        metadata.annotations[EXCLUSIVE] = "true"
        metadata.labels.update({SERVICE_LABEL: "db", CONFIG_HASH_LABEL: exclusive})


def gated(name, *dependencies, exclusive="", created=0):
    made = core.Pod(metadata={"name": name, "uid": name, "creationTimestamp": {"seconds": created}})
    made.metadata.ownerReferences.add(uid="owner", controller=True)
    gate(made.metadata, made.spec, *dependencies, exclusive=exclusive)
    return made


def released(pods, peers=(), workload=None, wall_ns=0, maybe_released=()):
    observed = NamespaceObserved(pods, lambda kind, name: workload, lambda _: [*pods, *peers], maybe_released)
    return [each.metadata.name for each in plan(observed, wall_ns).release]


def test_an_optional_dependency_is_awaited_until_it_fails_or_takes_too_long():
    pods = [
        gated("required", Dependency("StatefulSet", "db", "healthy")),
        gated("optional", Dependency("StatefulSet", "db", "healthy", required=False)),
        gated("patient", Dependency("StatefulSet", "db", "completed", required=False)),
    ]
    assert released(pods, workload=stateful_set(pod())) == []
    assert released(pods, workload=stateful_set(pod()), wall_ns=OPTIONAL_WAIT_NS) == ["optional"]
    assert released(pods, workload=stateful_set(pod(CRASHED))) == released(pods) == ["optional", "patient"]


@pytest.mark.parametrize(
    ("config_hash", "phase", "metadata", "may_start"),
    [
        ("1", "Running", {}, True),
        ("0", "Running", {}, False),
        ("0", "Pending", {}, False),
        ("0", "Succeeded", {}, True),
        ("1", "Running", {"deletionTimestamp": {"seconds": 1}}, False),
        ("1", "Running", {"ownerReferences": [{"uid": "deleted", "controller": True}]}, False),
    ],
)
def test_an_exclusive_pod_waits_for_the_pods_that_it_replaces(config_hash, phase, metadata, may_start):
    peer = pod(phase=phase, labels={CONFIG_HASH_LABEL: config_hash}, **metadata)
    assert bool(released([gated("new", exclusive="1")], [peer])) == may_start


def test_only_one_configuration_is_released_at_a_time():
    pods = [gated("old", exclusive="0"), *(gated(name, exclusive="1", created=1) for name in "ab")]
    assert released(pods) == ["a", "b"]
    assert released(pods, maybe_released={"old"}) == ["old"]


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        (DEPENDS_ON, "db", "must be a JSON list"),
        (DEPENDS_ON, "[" * 100_000, "must be a JSON list"),
        (DEPENDS_ON, '[{"kind": "Pod", "name": "db"}]', 'entry 1: "kind" must be one of'),
        (DEPENDS_ON, '[{"kind": "Job", "name": "db", "condition": []}]', '"condition" must be one of'),
        (DEPENDS_ON, '[{"kind": "Job", "name": "db", "optional": true}]', 'unknown key "optional"'),
        (EXCLUSIVE, "yes", "Unsupported value"),
        (EXCLUSIVE, "true", SERVICE_LABEL),
    ],
    ids=range(7),
)
async def test_invalid_annotations_are_refused(world, key, value, message):
    web = deployment("web")
    web.spec.template.metadata.annotations[key] = value
    with pytest.raises(Invalid, match=message):
        await world.objects.create(web)


async def waits(world, app, text):
    await world.until_all(
        lambda: any(text in unscheduled_message(each) for each in world.active(app=app)), text
    )


async def runs(world, app, count=1):
    await world.until_all(lambda: sum(map(is_ready, world.active(app=app))) == count, f"{app} runs")


async def test_each_kind_waits_for_the_current_revision_of_a_deployment(world):
    needs_db = Dependency("Deployment", "db", "healthy")
    world.is_broken = lambda each: each.spec.containers[0].command[1] == "broken"
    await world.objects.create(deployment("db", 1))
    await world.rolled_out("db")
    await world.objects.update(deployment("db", 1, "broken"))
    for kind in (apps.Deployment, apps.StatefulSet, apps.DaemonSet, batch.Job):
        app = kind.__name__.lower()
        dependent = kind(metadata={"name": app, "namespace": "default"}, spec={"template": template(app)})
        if kind is batch.Job:
            dependent.spec.template.spec.restartPolicy = "Never"
        else:
            dependent.spec.selector.matchLabels["app"] = app
        gate(dependent.spec.template.metadata, dependent.spec.template.spec, needs_db)
        await world.objects.create(dependent)
        await waits(world, app, "Waiting for Deployment db to become healthy: pod db-")
    await world.objects.update(deployment("db", 1, "fixed"))
    await world.until_all(lambda: not any(each.spec.schedulingGates for each in world.pods.list()))
    for app in ("deployment", "statefulset", "job"):
        await runs(world, app)


async def test_a_dependent_starts_again_long_after_its_job_has_completed(world):
    web = deployment("web", 1)
    gate(web.spec.template.metadata, web.spec.template.spec, Dependency("Job", "migrate", "completed"))
    await world.objects.create(web)
    await waits(world, "web", "Waiting for Job migrate to complete: it does not exist")
    assert "DependencyFailed" in world.notes.reasons()
    migrate = batch.Job(
        metadata={"name": "migrate", "namespace": "default"}, spec={"template": template("migrate")}
    )
    migrate.spec.template.spec.restartPolicy = "Never"
    await world.objects.create(migrate)
    await runs(world, "migrate")
    name = world.active(app="migrate")[0].metadata.name
    await world.objects.mutate(
        POD, "default", name, lambda live: setattr(live.status, "phase", "Succeeded"), subresource="status"
    )
    await world.until(JOB, "default", "migrate", lambda found: found.status.HasField("completionTime"))
    await runs(world, "web")
    first = world.active(app="web")[0].metadata.name
    for each in (name, first):
        await world.objects.delete(POD, "default", each)
        await world.gone(POD, "default", each)
    await runs(world, "web")


@pytest.mark.parametrize("has_local_data", [False, True])
async def test_an_exclusive_pod_outwaits_its_predecessor_on_an_unreachable_node(world, has_local_data):
    def database(version):
        made = deployment("db", 1, version)
        # With this strategy, only the gate keeps the two pods apart.
        made.spec.strategy.rollingUpdate.maxUnavailable.intVal = 1
        spec = made.spec.template.spec
        gate(made.spec.template.metadata, spec, exclusive=version)
        if has_local_data:
            spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/db"
            spec.containers[0].volumeMounts.add(name="data", mountPath="/data")
        return made

    await world.objects.create(database("1"))
    await runs(world, "db")
    (old,) = world.active(app="db")
    assert old.metadata.annotations[AT_MOST_ONE] == ("pinned" if has_local_data else "true")
    world.kill_node(old.spec.nodeName)
    lease_ends_ns = world.clock.monotonic_ns() + world.group.context.lease_ns
    await world.objects.update(database("2"))
    await waits(world, "db", f"Waiting for pod {old.metadata.name} to stop")
    await asyncio.sleep((lease_ends_ns - world.clock.monotonic_ns()) / NS_PER_SECOND)
    assert not any(each.spec.nodeName for each in world.active(app="db"))
    if has_local_data:
        await asyncio.sleep(60)
        assert not any(each.spec.nodeName for each in world.active(app="db"))
        world.revive_node(old.spec.nodeName)
    await world.rolled_out("db")
    assert (await world.objects.get(DEPLOYMENT, "default", "db")).status.readyReplicas == 1


async def test_a_lagging_cache_does_not_release_an_exclusive_pod(world):
    def database(name):
        made = core.Pod(metadata={"name": name, "namespace": "default"}, spec=template("db").spec)
        gate(made.metadata, made.spec, exclusive=name)
        return made

    await world.supervisor.stop()
    informers = Informers(world.objects)
    reconciler = StartOrderReconciler(replace(world.group.context, informers=informers), {"default": {"new"}})
    await world.objects.create(database("new"))
    watching = asyncio.create_task(informers.run())
    await informers.wait_synced()
    watching.cancel()
    await asyncio.wait([watching])

    # The cache does not have this pod, which an earlier leader has released.
    old = database("old")
    del old.spec.schedulingGates[:]
    await world.objects.create(old)
    reconciling = asyncio.create_task(reconciler.reconcile("default"))
    await asyncio.sleep(0.1)
    watching = asyncio.create_task(informers.run())
    await reconciling
    watching.cancel()
    await asyncio.wait([watching])
    assert "Waiting for pod old to stop" in unscheduled_message(
        await world.objects.get(POD, "default", "new")
    )
