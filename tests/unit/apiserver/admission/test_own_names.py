"""A name under orchestra.dev/ that would have no effect is refused, unless it is stored already."""

import re

import pytest

from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import Forbidden, Invalid
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.own_names import RESTORER
from orchestra.objects.own_names.problems import catalog, drop_ineffective, problems_in
from orchestra.objects.own_names.usages import usages_in
from orchestra.objects.workloads.controller_revisions import revision_data
from orchestra.objects.workloads.jobs import job_from
from orchestra.pb import apps, custom
from tests.unit.store.samples import sample

CLIENT = WriteOptions(manager="kubectl")
TYPO = "orchestra.dev/exposur"
GATEWAY_API = "gateway.networking.k8s.io/v1"


def having(kind, place, key, value="private"):
    """Returns a sample with one entry in the map at `place`, such as `spec.template.metadata.labels`."""
    found = obj = sample(kind, "web")
    for step in place.split("."):
        found = found.add() if step == "new" else getattr(found, step)
    found[key] = value
    return obj


def problems(obj):
    return "\n".join(f"{usage.path}: {why}" for usage, why in problems_in(obj, usages_in(obj)))


def custom_object(api_version, kind, content=b"", **annotations):
    metadata = {"name": "web", "annotations": annotations}
    return custom.CustomObject(
        apiVersion=api_version, kind=kind, plural=f"{kind.lower()}s", metadata=metadata, content=content
    )


@pytest.mark.parametrize(
    "key",
    [
        TYPO,
        "orchestra.dev/Exposure",
        "Orchestra.dev/exposure",
        "ORCHESTRA.DEV/EXPOSURE",
        "ingress.orchestra.dev/exposure",
        "orchestra.dev.exposure",
        "orchestra.io/exposure",
        "orchesta.dev/exposure",
    ],
)
async def test_a_misspelled_name_is_refused_with_the_right_one(objects, key):
    with pytest.raises(Invalid, match=re.escape('did you mean "orchestra.dev/exposure"?')):
        await objects.create(having(kinds.SERVICE, "metadata.annotations", key), write_options=CLIENT)


@pytest.mark.parametrize(
    "key", ["example.com/exposure", "myorchestra.dev/tier", "orchestra.io/tier", "sign-in"]
)
def test_the_names_of_others_are_left_alone(key):
    assert not usages_in(having(kinds.SERVICE, "metadata.annotations", key))


@pytest.mark.parametrize(
    ("kind", "place", "name", "value", "expected"),
    [
        (kinds.SERVICE, "metadata.annotations", "sign-in", "any", "an annotation of Ingress, HTTPRoute or"),
        (kinds.DEPLOYMENT, "metadata.annotations", "sign-in", "any", "no effect on the kind Deployment"),
        (kinds.INGRESS, "metadata.labels", "sign-in", "any", "no effect among the labels"),
        (kinds.INGRESS, "metadata.annotations", "sign-in", "family", "group:family"),
        (kinds.INGRESS, "metadata.annotations", "sign-in-ttl", "1h", "needs orchestra.dev/sign-in"),
        (kinds.INGRESS, "metadata.annotations", "exposure", "", 'must be "public" or "private"'),
        (kinds.NODE, "metadata.annotations", "proxy", "false", "it is a label of Node"),
        (kinds.NAMESPACE, "metadata.labels", "pod-security", "restricted", "an annotation of Pod"),
        (kinds.SERVICE, "metadata.annotations", "host-ports", "true", "loadBalancerClass"),
        (
            kinds.SERVICE_CIDR,
            "metadata.annotations",
            "encryption",
            "all",
            "only on the ServiceCIDR kubernetes",
        ),
        (kinds.DEPLOYMENT, "metadata.annotations", "at-most-one", "true", "put it into the pod template"),
        (kinds.DEPLOYMENT, "spec.template.metadata.annotations", "at-most-one", "yes", 'not "yes"'),
        (kinds.DEPLOYMENT, "spec.template.metadata.annotations", "sleep-after", "5m", "on the kind Pod"),
        (kinds.DEPLOYMENT, "spec.template.spec.nodeSelector", "sit", "home", '"orchestra.dev/site"'),
        (kinds.CRON_JOB, "spec.jobTemplate.metadata.annotations", "exposure", "private", "CronJob itself"),
        (kinds.CRON_JOB, "spec.jobTemplate.spec.template.metadata.labels", "bakup", "true", "/backup"),
        (kinds.STATEFUL_SET, "spec.volumeClaimTemplates.new.metadata.labels", "backup", "no", 'not "no"'),
        (
            kinds.POD,
            "spec.volumes.new.volumeSource.ephemeral.volumeClaimTemplate.metadata.annotations",
            "devices",
            "/dev/snd",
            "on the kind PersistentVolumeClaim",
        ),
    ],
)
def test_a_name_without_effect_is_a_problem(kind, place, name, value, expected):
    assert expected in problems(having(kind, place, f"orchestra.dev/{name}", value))


@pytest.mark.parametrize(
    ("kind", "place", "key", "value"),
    [
        (kinds.INGRESS, "metadata.annotations", "orchestra.dev/sign-in", "group:family"),
        (kinds.DEPLOYMENT, "metadata.annotations", "orchestra.dev/exposure", "private"),
        (kinds.POD, "metadata.annotations", "orchestra.dev/devices.app", "/dev/snd"),
        (kinds.POD, "metadata.annotations", "state.orchestra.dev/app", "stopped"),
        (kinds.POD, "spec.nodeSelector", "orchestra.dev/site", "home"),
        (kinds.PERSISTENT_VOLUME_CLAIM, "metadata.labels", "orchestra.dev/backup", "false"),
        (kinds.SERVICE, "metadata.labels", "compose-network.orchestra.dev/shop_default", "true"),
        (kinds.CONFIG_MAP, "metadata.annotations", "orchestra.dev/restoring", "owners"),
    ],
)
def test_a_name_in_its_place_passes(kind, place, key, value):
    obj = having(kind, place, key, value)
    assert usages_in(obj)
    assert not problems(obj)


def test_every_annotation_and_label_has_a_place():
    custom_kinds = {"Gateway", "GatewayClass", "ListenerSet", "Middleware", "TLSOption", "ServersTransport"}
    known = {
        *kinds.BY_NAME,
        *custom_kinds,
        *(f"{each}Route" for each in ("HTTP", "GRPC", "TLS", "TCP", "UDP")),
    }
    placed = {name: each.kinds for name, each in catalog().items() if each.forms and each.kinds is not None}
    assert not {name: found for name, found in placed.items() if not found or found.keys() - known}


def test_custom_resources_are_checked():
    private = {"orchestra.dev/exposure": "private"}
    assert not problems(custom_object(GATEWAY_API, "Gateway", **private))
    assert "no effect" in problems(custom_object(GATEWAY_API, "UDPRoute", **private))
    assert "no effect" in problems(custom_object("networking.istio.io/v1", "Gateway", **private))
    content = b'{"spec":{"pods":[{"podAnnotations":{"orchestra.dev/bakup":"true","orchestra.dev/*":""}}]}}'
    assert problems(custom_object("example.com/v1", "Database", content)) == (
        'spec.pods[0].podAnnotations: Orchestra has no such name: did you mean "orchestra.dev/backup"?'
    )


async def test_a_label_that_a_job_takes_from_its_template_passes(objects):
    job = having(kinds.JOB, "spec.template.metadata.labels", "orchestra.dev/backup-timeout", "1h")
    job.metadata.ClearField("labels")
    stored = await objects.create(job, write_options=CLIENT)
    assert "orchestra.dev/backup-timeout" in stored.metadata.labels


async def test_what_is_stored_stays_valid_with_a_warning(objects):
    stored = copy_of(await objects.create(having(kinds.CONFIG_MAP, "metadata.annotations", TYPO)))
    said = []
    stored.data["changed"] = "yes"
    stored = await objects.update(stored, write_options=WriteOptions(manager="kubectl", warn=said.append))
    assert [TYPO in each for each in said] == [True]
    stored = copy_of(stored)
    stored.metadata.labels[TYPO] = "private"
    with pytest.raises(Invalid, match=re.escape(f"metadata.labels[{TYPO}]")):
        await objects.update(stored, write_options=CLIENT)


async def test_a_stored_job_can_be_created_again_without_such_names(objects):
    job = having(kinds.JOB, "spec.template.metadata.labels", TYPO)
    drop_ineffective(job)
    assert not usages_in(await objects.create(job, write_options=CLIENT))


async def test_a_restore_passes(objects):
    saved = having(kinds.CONFIG_MAP, "metadata.annotations", TYPO)
    restored = await objects.create(saved, write_options=WriteOptions(manager=RESTORER))
    assert TYPO in restored.metadata.annotations


async def test_a_client_can_make_objects_from_a_stored_owner(objects):
    place = "spec.jobTemplate.spec.template.metadata.annotations"
    cron_job = await objects.create(having(kinds.CRON_JOB, place, TYPO))
    await objects.create(job_from(cron_job, "now"), write_options=CLIENT)
    unowned = job_from(cron_job, "later")
    unowned.metadata.ClearField("ownerReferences")
    with pytest.raises(Invalid):
        await objects.create(unowned, write_options=CLIENT)


async def test_a_deployment_can_be_rolled_back(objects):
    deployment = await objects.create(sample(kinds.DEPLOYMENT, "web"))
    earlier = copy_of(deployment)
    earlier.metadata.annotations[TYPO] = earlier.spec.template.metadata.annotations[TYPO] = "private"
    with pytest.raises(Invalid):
        await objects.update(earlier, write_options=CLIENT)
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}
    replica_set = apps.ReplicaSet(
        metadata={
            "name": "web-1",
            "annotations": {TYPO: "private"},
            "ownerReferences": [{**owner, "uid": deployment.metadata.uid}],
        },
        spec={"selector": earlier.spec.selector, "template": earlier.spec.template},
    )
    await objects.create(replica_set)
    assert TYPO in (await objects.update(earlier, write_options=CLIENT)).metadata.annotations


@pytest.mark.parametrize("kind", [kinds.STATEFUL_SET, kinds.DAEMON_SET])
async def test_a_set_can_be_rolled_back(objects, kind):
    earlier = copy_of(await objects.create(sample(kind, "web")))
    earlier.spec.template.metadata.annotations[TYPO] = "private"
    with pytest.raises(Invalid):
        await objects.update(earlier, write_options=CLIENT)
    owner = {"apiVersion": "apps/v1", "kind": kind.kind, "name": "web", "uid": earlier.metadata.uid}
    metadata = {"name": "web-1", "ownerReferences": [{**owner, "controller": True}]}
    await objects.create(
        apps.ControllerRevision(metadata=metadata, data=revision_data(earlier.spec.template))
    )
    assert usages_in(await objects.update(earlier, write_options=CLIENT))


@pytest.mark.parametrize(("name", "value"), [("sign-in", "any"), ("exposure", "private")])
async def test_another_controllers_ingress_cannot_have_a_protection(objects, name, value):
    ingress = having(kinds.INGRESS, "metadata.annotations", f"orchestra.dev/{name}", value)
    ingress.spec.ingressClassName = "other"
    with pytest.raises(Forbidden, match="Only Orchestra's own proxy"):
        await objects.create(ingress, write_options=CLIENT)
    stored = copy_of(await objects.create(ingress))
    stored.metadata.labels["changed"] = "yes"
    await objects.update(stored, write_options=CLIENT)
