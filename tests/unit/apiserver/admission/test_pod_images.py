"""Pull secrets and image volumes of new pods."""

import pytest

from orchestra.base.errors import Invalid
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.validation import validate_update, warnings_of
from orchestra.objects.pods.references import config_references, volume_and_env_references
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.pb import core
from tests.unit.store.samples import pod


def with_image(name, *secrets, account=""):
    made = pod(name)
    made.spec.containers[0].image, made.spec.serviceAccountName = "web:1", account
    made.spec.containers[0].ClearField("command")
    for secret in secrets:
        made.spec.imagePullSecrets.add(name=secret)
    return made


def with_volume(name, **source):
    made = with_image(name)
    made.spec.volumes.add(name="v", volumeSource={"image": source})
    return made


async def test_a_pod_without_pull_secrets_gets_those_of_its_account(objects):
    async def secrets(wanted):
        return [each.name for each in (await objects.create(wanted)).spec.imagePullSecrets]

    assert await secrets(with_image("early")) == []
    for name in ("default", "other"):
        await objects.create(core.ServiceAccount(metadata={"name": name}, imagePullSecrets=[{"name": name}]))
    assert await secrets(with_image("a")) == ["default"]
    assert await secrets(with_image("b", account="other")) == ["other"]
    assert await secrets(with_image("c", "own")) == ["own"]


def test_a_node_gets_pull_secrets_but_not_by_a_static_pod():
    made = with_image("a", "login")
    assert (config_references(made), volume_and_env_references(made)) == ({("secret", "login")}, set())
    made.metadata.annotations[MIRROR] = "hash"
    assert not config_references(made)


@pytest.mark.parametrize(("reference", "policy"), [("data", "Always"), ("host:1/data:2", "IfNotPresent")])
async def test_the_default_of_an_image_volume(objects, reference, policy):
    made = await objects.create(with_volume("a", reference=reference))
    assert made.spec.volumes[0].volumeSource.image.pullPolicy == policy
    assert not warnings_of(made)
    released = copy_of(made)
    released.spec.volumes[0].volumeSource.image.ClearField("pullPolicy")
    assert not validate_update(made, released)


async def test_a_wrong_image_volume(objects):
    with pytest.raises(Invalid, match=r"(?s)image.reference: Required.*image.pullPolicy: Unsupported"):
        await objects.create(with_volume("a", pullPolicy="Often"))
