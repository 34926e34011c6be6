"""What admission gives to a new pod, and that neither agents, failovers nor old programs suffer from it."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.base.errors import Forbidden, Invalid
from orchestra.base.service_account_files import MOUNT_PATH
from orchestra.migrations.store.runner import migrate_object
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import POD
from orchestra.objects.pods import token_volume
from orchestra.objects.pods.admission import default_tolerations
from orchestra.objects.pods.admission.pod_security import LABEL_PREFIX
from orchestra.objects.pods.references import config_references
from orchestra.pb import core, meta
from orchestra.store.mvcc.model import Put, Txn
from tests.unit.store.samples import pod

LOST = default_tolerations.UNREACHABLE_TAINT


def tolerating(name: str, seconds: int) -> core.Pod:
    made = pod(name)
    made.spec.tolerations.add(key=LOST, operator="Exists", effect="NoExecute", tolerationSeconds=seconds)
    return made


def stays_for(of: core.Pod) -> list[int]:
    return [each.tolerationSeconds for each in default_tolerations.own_tolerations(of) if each.key == LOST]


async def test_a_new_pod_looks_as_in_kubernetes(objects: ObjectStore) -> None:
    spec = (await objects.create(pod("a"))).spec
    assert (spec.serviceAccountName, spec.serviceAccount) == ("default", "default")
    assert (spec.HasField("priority"), spec.preemptionPolicy) == (True, "PreemptLowerPriority")
    assert [(each.key, each.tolerationSeconds) for each in spec.tolerations] == [
        (default_tolerations.NOT_READY_TAINT, 300),
        (LOST, 300),
    ]
    (volume,) = spec.volumes
    assert volume.name.startswith("kube-api-access-")
    assert spec.containers[0].volumeMounts == [
        core.VolumeMount(name=volume.name, readOnly=True, mountPath=MOUNT_PATH)
    ]


@pytest.mark.parametrize("of_account", [None, False, True])
@pytest.mark.parametrize("of_pod", [None, False, True])
async def test_the_pod_decides_on_its_token_or_else_its_account(
    objects: ObjectStore, of_pod, of_account
) -> None:
    await objects.create(pod("before"))
    metadata = meta.ObjectMeta(name="default")
    await objects.create(core.ServiceAccount(metadata=metadata, automountServiceAccountToken=of_account))
    wanted = pod("a")
    wanted.spec.MergeFrom(core.PodSpec(automountServiceAccountToken=of_pod))
    expected = of_account is not False if of_pod is None else of_pod
    assert len((await objects.create(wanted)).spec.volumes) == expected


async def test_a_missing_account_refuses_a_create(objects: ObjectStore) -> None:
    wanted = pod("a")
    wanted.spec.serviceAccountName = "robot"
    why = 'error looking up service account default/robot: serviceaccount "robot" not found'
    with pytest.raises(Forbidden, match=why):
        await objects.create(wanted)


async def test_an_agent_gets_the_token_volume_only_if_it_is_used_elsewhere(objects: ObjectStore) -> None:
    made = await objects.create(pod("a"))
    sent = token_volume.for_agent(made).spec
    assert (sent.volumes, sent.containers[0].volumeMounts, sent.automountServiceAccountToken) == (
        [],
        [],
        True,
    )
    assert not config_references(made)
    other = copy_of(made)
    other.spec.containers[0].volumeMounts.add(name=made.spec.volumes[0].name, mountPath="/elsewhere")
    assert token_volume.for_agent(other) is other
    assert config_references(other) == {("configmap", "kube-root-ca.crt")}


async def test_the_cache_of_valid_specs_is_not_misled_by_the_volumes_name(objects: ObjectStore) -> None:
    first, second = [copy_of(await objects.create(pod(name))) for name in "ab"]
    assert token_volume.encode_for_cache(first.spec) == token_volume.encode_for_cache(second.spec)
    first.spec.containers[0].volumeMounts[0].name = "kube-api-access-00000"
    assert [each.reason for each in validate_create(first)] == ["FieldValueNotFound"]


async def test_only_a_written_toleration_keeps_a_pod_on_a_lost_node(objects: ObjectStore) -> None:
    plain = await objects.create(pod("plain"))
    assert stays_for(plain) == []
    copy = core.Pod(metadata=meta.ObjectMeta(name="copy"), spec=plain.spec)
    assert (made := await objects.create(copy)).spec == plain.spec
    assert stays_for(made) == []
    for seconds in (5, 300):
        assert stays_for(await objects.create(tolerating(f"p{seconds}", seconds))) == [seconds]
        # The manifest has no annotation.
        stored = await objects.get(POD, "default", f"p{seconds}")
        edited = tolerating(f"p{seconds}", 300)
        edited.spec.serviceAccountName = stored.spec.serviceAccountName
        edited.spec.volumes.extend(stored.spec.volumes)
        edited.spec.containers[0].volumeMounts.extend(stored.spec.containers[0].volumeMounts)
        assert stays_for(await objects.update(edited)) == [300]


async def test_its_manifest_does_not_change_a_pod(objects: ObjectStore) -> None:
    wanted = pod("a")
    wanted.spec.tolerations.add(key="gpu", operator="Exists")
    wanted.spec.volumes.add(name="tmp").volumeSource.emptyDir.SetInParent()
    wanted.spec.containers[0].volumeMounts.add(name="tmp", mountPath="/tmp")
    made, _ = await objects.apply(wanted)
    assert await objects.apply(wanted) == (made, "unchanged")
    wanted.metadata.labels["more"] = ""
    assert (await objects.apply(wanted))[0].spec == made.spec
    with pytest.raises(Invalid, match="pod updates may not change fields"):
        await objects.update(wanted)


async def test_a_pod_of_an_earlier_release_stays_as_it_is(objects: ObjectStore) -> None:
    old = copy_of(await objects.create(tolerating("a", 300), dry_run=True))
    for field in ("serviceAccountName", "serviceAccount", "priority", "preemptionPolicy", "volumes"):
        old.spec.ClearField(field)
    del old.spec.tolerations[1:], old.spec.containers[0].volumeMounts[:]
    old.metadata.ClearField("annotations")
    migrate_object(POD, old, store_format=0, has_key=lambda key: False)
    await objects.store.txn(Txn(success=[Put(POD.key("default", "a").encode(), encode_for_storage(old))]))
    labelled = await objects.patch(POD, "default", "a", "merge", b'{"metadata": {"labels": {"x": "y"}}}')
    assert labelled.spec == old.spec
    assert token_volume.for_agent(labelled) is labelled
    assert stays_for(labelled) == [300]


async def test_pod_security_follows_the_version_that_a_namespace_pins(objects):
    async def create(version: str) -> None:
        labels = {f"{LABEL_PREFIX}enforce": "baseline", f"{LABEL_PREFIX}enforce-version": version}
        name = version.replace(".", "-")
        await objects.create(core.Namespace(metadata={"name": name, "labels": labels}))
        container = {"name": "c", "image": "c:1", "securityContext": {"procMount": "Unmasked"}}
        spec = {"hostUsers": False, "containers": [container]}
        await objects.create(core.Pod(metadata={"name": "p", "namespace": name}, spec=spec))

    await create("latest")
    with pytest.raises(Forbidden, match=r'violates PodSecurity "baseline:v1\.34": procMount'):
        await create("v1.34")
