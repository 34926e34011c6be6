"""Controllers go on working for objects that are stored invalid, and users cannot copy their mistakes."""

import asyncio
from typing import Any

import pytest

from orchestra.apiserver import WriteOptions
from orchestra.base.errors import Forbidden, Invalid
from orchestra.features.backups.api.mounted_storage.pods import Storage, is_mount_pod, mounted
from orchestra.migrations.store.runner import migrate, migrate_object
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.templates import template_of
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import POD, kind_of
from orchestra.objects.own_names import RESTORER
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS
from orchestra.store.mvcc.model import Txn
from orchestra.store.mvcc.store_format import STORE_FORMAT, put_format
from tests.unit.control.controllers.cluster import World
from tests.unit.migrations.old_stores import choose_ranges
from tests.unit.objects.test_verdicts import CLAIM, MISTAKES, written
from tests.unit.store.invalid_objects import store_unchecked
from tests.unit.store.samples import sample

USER = WriteOptions("user")
BAD_CLAIM = f"{CLAIM}, dataSource: {{apiGroup: 'a b', kind: A, name: a}}"
WORKLOADS = [
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "CronJob",
]


async def plant(world: World, obj: Any) -> Any:
    """Stores an invalid object."""
    uid = world.objects.new_uid()
    obj = prepare_create(with_defaults(obj), now_ns=world.clock.wall_ns(), uid=uid, name_suffix="")
    assert validate_create(obj)
    await store_unchecked(world.store, obj)
    return obj


def with_bad_alias(kind: str) -> Any:
    obj = sample(kinds.BY_NAME[kind], "web")
    template_of(obj).spec.hostAliases.add(ip="999.1.1.1", hostnames=["a"])
    return obj


def aliases(world: World) -> set[str]:
    return {pod.spec.hostAliases[0].ip for pod in world.active()}


async def edit_template(world: World, obj: Any, change) -> None:
    await world.objects.mutate(
        kind_of(obj), "default", "web", lambda live: change(template_of(live)), write_options=USER
    )


@pytest.mark.parametrize("kind", WORKLOADS)
async def test_a_deleted_pod_is_replaced(world: World, kind: str) -> None:
    obj = with_bad_alias(kind)
    if kind == "CronJob":
        obj.spec.schedule = "@every 10s"
        obj.spec.suspend = False
        obj.spec.jobTemplate.spec.completionMode = ""
    await plant(world, obj)
    await world.until_all(world.active)
    first = world.active()[0].metadata
    await world.objects.delete(POD, "default", first.name)
    await world.until_all(
        lambda: world.active() and first.uid not in {each.metadata.uid for each in world.active()}
    )
    assert aliases(world) == {"999.1.1.1"}


async def test_every_mistake_in_a_template_reaches_the_pods(world: World) -> None:
    wanted = set()
    for number, (kind, change, path, _) in enumerate(MISTAKES):
        pod = written(kind, change)
        # A node name with gates is valid in a template. No claim can be made without its template.
        if kind == "Pod" and not path.endswith((".nodeName", ".volumeClaimTemplate")):
            obj = written("Deployment")
            obj.metadata.name = obj.spec.selector.matchLabels["a"] = f"d{number}"
            obj.spec.template.spec.CopyFrom(pod.spec)
            obj.spec.template.metadata.labels.update(
                {"a": f"d{number}"} | {f"x{key}": value for key, value in pod.metadata.labels.items()}
            )
            obj.spec.template.metadata.annotations.update(pod.metadata.annotations)
            await plant(world, obj)
            wanted.add(f"d{number}")
    await world.until_all(lambda: {pod.metadata.labels["a"] for pod in world.active()} == wanted)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_a_restart_a_repair_and_a_rollback(world: World, kind: str) -> None:
    obj = await plant(world, with_bad_alias(kind))
    await world.until_all(world.active)
    await edit_template(world, obj, lambda template: template.metadata.annotations.update(restarted="now"))
    await world.until_all(
        lambda: {each.metadata.annotations.get("restarted") for each in world.active()} == {"now"}
    )
    await edit_template(world, obj, lambda template: setattr(template.spec.hostAliases[0], "ip", "192.0.2.1"))
    await world.until_all(lambda: aliases(world) == {"192.0.2.1"})
    never_stored = copy_of(obj.spec.template)
    never_stored.spec.hostname = "other"
    with pytest.raises(Invalid):
        await edit_template(world, obj, lambda template: template.CopyFrom(never_stored))
    await edit_template(world, obj, lambda template: template.CopyFrom(obj.spec.template))
    await world.until_all(lambda: aliases(world) == {"999.1.1.1"})


async def test_a_stateful_set_replaces_a_pod_of_its_invalid_previous_revision(world: World) -> None:
    obj = with_bad_alias("StatefulSet")
    obj.spec.replicas = obj.spec.updateStrategy.rollingUpdate.partition = 1
    obj.spec.updateStrategy.type = "RollingUpdate"
    await plant(world, obj)
    await world.settle()
    await edit_template(world, obj, lambda template: setattr(template.spec.hostAliases[0], "ip", "192.0.2.1"))
    await world.settle()
    (first,) = world.active()
    await world.objects.delete(POD, "default", first.metadata.name)
    await world.until_all(lambda: any(each.metadata.uid != first.metadata.uid for each in world.active()))
    assert aliases(world) == {"999.1.1.1"}


@pytest.mark.parametrize(
    ("kind", "change", "claim"),
    [
        ("StatefulSet", f"volumeClaimTemplates: [{{metadata: {{name: v}}, spec: {{{BAD_CLAIM}}}}}]", "v-x-0"),
        ("Pod", f"volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {{{BAD_CLAIM}}}}}}}}}]", "x-v"),
    ],
)  # fmt: skip
async def test_claims_are_made_from_an_invalid_template(
    world: World, kind: str, change: str, claim: str
) -> None:
    await plant(world, written(kind, f"spec: {{{change}}}"))
    await world.until(kinds.PERSISTENT_VOLUME_CLAIM, "default", claim, bool)


async def test_a_resource_claim_is_made_from_an_invalid_template(world: World) -> None:
    template = sample(kinds.RESOURCE_CLAIM_TEMPLATE, "gpu")
    template.spec.metadata.labels["a"] = "b c"
    await plant(world, template)
    await world.objects.create(
        written("Pod", "spec: {resourceClaims: [{name: a, resourceClaimTemplateName: gpu}]}")
    )
    await world.until_all(world.informers.of(kinds.RESOURCE_CLAIM).list)


async def test_an_invalid_service_gets_its_endpoints(world: World) -> None:
    await plant(world, written("Service", "spec: {selector: {a: b}, ports: [{appProtocol: 'a b'}]}"))
    await world.objects.create(written("Deployment"))
    await world.until(kinds.ENDPOINTS, "default", "x", lambda found: found.subsets)


async def test_a_backup_mounts_the_claim_of_a_workload_with_an_invalid_affinity(world: World) -> None:
    obj = sample(kinds.DEPLOYMENT, "web")
    spec = obj.spec.template.spec
    spec.volumes.add(name="data").volumeSource.persistentVolumeClaim.claimName = "data"
    term = spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms.add()
    term.matchFields.add(key="metadata.name", operator="In", values=["n1", "n2"])
    await plant(world, obj)

    async def mount() -> None:
        async with mounted(world.objects, Storage("default", "data"), yields=False):
            await asyncio.Event().wait()

    async with asyncio.TaskGroup() as group:
        mounting = group.create_task(mount())
        await world.until_all(lambda: any(map(is_mount_pod, world.pods.list())))
        mounting.cancel()


async def test_a_user_cannot_pose_as_a_controller(world: World) -> None:
    await plant(world, with_bad_alias("Deployment"))
    await world.until_all(world.active)
    for made in (world.active()[0], world.sets()[0]):
        forged = type(made)(spec=made.spec, metadata={"name": "forged", "labels": made.metadata.labels})
        forged.metadata.ownerReferences.extend(made.metadata.ownerReferences)
        with pytest.raises(Invalid, match=r"999\.1\.1\.1"):
            await world.objects.create(forged, write_options=USER)


def with_refused_settings(kind: str, name: str = "web") -> Any:
    """Returns a valid workload whose pods Kubernetes refuses for three reasons."""
    obj = sample(kinds.BY_NAME[kind], name)
    spec = template_of(obj).spec
    spec.serviceAccountName = "missing"
    spec.preemptionPolicy = "Never"
    # A DaemonSet chooses the nodes by itself.
    if kind != "DaemonSet":
        spec.nodeName = "n1"
        spec.schedulingGates.add(name="gate")
    if kind == "CronJob":
        obj.spec.schedule = "@every 10s"
        obj.spec.suspend = False
    return obj


@pytest.mark.parametrize("kind", WORKLOADS)
async def test_a_workload_with_refused_settings_gets_pods_before_and_after_the_migration(
    world: World, kind: str
) -> None:
    before = await world.objects.create(with_refused_settings(kind), write_options=USER)
    await world.until_all(world.active)
    await migrate(world.objects, choose_ranges)
    after = await world.objects.get(kind_of(before), "default", "web")
    assert (after.spec, after.metadata.generation) == (before.spec, before.metadata.generation)
    earlier = {each.metadata.uid for each in world.active()}
    # A Deployment or a CronJob must also pass its exemptions on.
    for made in (kinds.JOB, kinds.REPLICA_SET, POD):
        if made is not kind_of(before):
            await world.objects.delete_collection(made, "default")
    await world.until_all(lambda: {each.metadata.uid for each in world.active()} - earlier)


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ("serviceAccountName: other", Forbidden),
        ("preemptionPolicy: Never", Forbidden),
        ("nodeName: b, schedulingGates: [{name: gate}]", Invalid),
    ],
)
async def test_other_pods_are_refused_for_such_settings(world: World, setting: str, error: type) -> None:
    await world.store.txn(Txn(success=[put_format(STORE_FORMAT)]))
    owner = written("ReplicaSet")
    owner.metadata.annotations[EXEMPT_SETTINGS] = "serviceAccountName=missing,nodeName=a"
    for options in (WriteOptions(made_from=owner), USER):
        with pytest.raises(error):
            await world.objects.create(written("Pod", f"spec: {{{setting}}}"), write_options=options)


async def test_a_workload_whose_account_exists_gets_no_exemption(world: World) -> None:
    await world.objects.create(sample(kinds.SERVICE_ACCOUNT, "there"))
    await world.objects.create(written("Deployment", "spec: {template: {spec: {serviceAccountName: there}}}"))
    await migrate(world.objects, choose_ranges)
    stored = await world.objects.get(kinds.DEPLOYMENT, "default", "x")
    assert EXEMPT_SETTINGS not in stored.metadata.annotations


async def test_such_settings_are_restored_from_a_backup(world: World) -> None:
    await world.store.txn(Txn(success=[put_format(STORE_FORMAT)]))
    saved = with_refused_settings("Deployment")
    migrate_object(kinds.DEPLOYMENT, saved, store_format=0, has_key=lambda key: False)
    await world.objects.create(saved, write_options=WriteOptions(RESTORER))
    await world.until_all(world.active)
    pod = written("Pod", "spec: {serviceAccountName: missing, preemptionPolicy: Never}")
    await world.objects.create(pod, write_options=WriteOptions(RESTORER))
