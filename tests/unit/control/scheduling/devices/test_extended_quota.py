"""A quota on an extended resource counts each device once, whether a container or a claim asks for it."""

import asyncio

import pytest

from orchestra.base.errors import Forbidden
from orchestra.objects.kinds import DEVICE_CLASS, RESOURCE_CLAIM, RESOURCE_QUOTA
from orchestra.pb import core
from tests.unit.control.scheduling.devices.making import claim, option, slice_of
from tests.unit.control.scheduling.devices.test_device_claims import Cluster, cluster
from tests.unit.control.scheduling.devices.test_waiting_pods import (
    GPU,
    PROVIDER,
    offer_plugin_devices,
    wanting,
)

__all__ = ["cluster"]

NAME = f"requests.{GPU}"


def quota(devices: int, **spec) -> core.ResourceQuota:
    hard = {NAME: {"string": str(devices)}}
    return core.ResourceQuota(metadata={"name": "few", "namespace": "default"}, spec={"hard": hard, **spec})


def claim_for(name: str, devices: int):
    return claim(name, option(devices, deviceClassName="provider"))


async def used(cluster: Cluster) -> str:
    await asyncio.sleep(15)
    return (await cluster.objects.get(RESOURCE_QUOTA, "default", "few")).status.used[NAME].string


async def test_pods_and_claims_share_the_quota(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a")
    await cluster.create(
        PROVIDER, slice_of("a", "x", "y", "z"), quota(3), claim_for("own", 1), wanting("p", 2)
    )
    assert await used(cluster) == "3"
    assert (await cluster.nodes(), len(await cluster.claims())) == (["a"], 2)
    for refused in (claim_for("more", 1), wanting("q")):
        with pytest.raises(Forbidden, match=f"requested: {NAME}=1, used: {NAME}=3"):
            await cluster.create(refused)
    await cluster.create(claim("of-another-class"))
    await cluster.remove(RESOURCE_CLAIM, "own")
    assert await used(cluster) == "2"


async def test_a_copy_of_a_pods_extended_claim_is_charged(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a")
    await cluster.create(PROVIDER, slice_of("a", "x", "y"), quota(1), wanting("p"))
    (original,) = await cluster.claims()
    copy = claim_for("copy", 1)
    copy.metadata.annotations.update(original.metadata.annotations)
    copy.metadata.ownerReferences.extend(original.metadata.ownerReferences)
    with pytest.raises(Forbidden, match="exceeded quota"):
        await cluster.create(copy)


async def test_the_usage_follows_the_class(cluster: Cluster) -> None:
    await cluster.create(quota(1), claim_for("early", 2))
    assert await used(cluster) == "0"
    await cluster.create(PROVIDER)
    assert await used(cluster) == "2"
    await cluster.remove(DEVICE_CLASS, "provider")
    assert await used(cluster) == "0"


async def test_a_quota_with_a_scope_of_pods_leaves_claims_alone(cluster: Cluster) -> None:
    await cluster.create(PROVIDER, quota(1, scopes=["NotTerminating"]), claim_for("large", 2))
    assert await used(cluster) == "0"
