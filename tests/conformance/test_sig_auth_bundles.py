"""sig-auth: ClusterTrustBundles, and the volumes that project them."""

import pytest

from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import CLUSTER_TRUST_BUNDLE, EVENT, POD
from tests.conformance.place import Manifest, Place, is_over, pod, shell
from tests.conformance.verbs import every_verb
from tests.conformance.volumes import AT, mount
from tests.signing_requests import authority, trust_bundle

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("api-machinery")]


def by_name(place: Place, number: int) -> Manifest:
    return {"name": f"example.com:{place.namespace}:{number}"}


def by_signer(place: Place, **labels: str) -> Manifest:
    return {"signerName": f"example.com/{place.namespace}", "labelSelector": {"matchLabels": labels}}


async def publish(place: Place, *numbers: int) -> None:
    """Each bundle has its own authority, and one that all share."""
    for number in numbers:
        name, pem = by_name(place, number)["name"], f"# A comment\n{authority(number)}{authority('shared')}"
        labels = {"odd": str(number % 2)}
        await place.client.create(trust_bundle(name, pem, by_signer(place)["signerName"], labels))


def file_of(*numbers: int) -> str:
    return "".join(sorted(map(authority, (*numbers, "shared"))))


def reader(wanted: str, *projections: Manifest) -> Manifest:
    """Succeeds once its files, one after the other, are as wanted."""
    volumes = [
        {"name": f"v{at}", "projected": {"sources": [{"clusterTrustBundle": {"path": "ca.pem", **each}}]}}
        for at, each in enumerate(projections)
    ]
    program = shell(
        f'echo started; until [ "`cat {AT}/*/ca.pem && echo end`" = "$WANTED" ]; do sleep 0.05; done',
        env=[{"name": "WANTED", "value": wanted + "end"}],
        volumeMounts=[mount(each["name"], f"{AT}/{each['name']}") for each in volumes],
    )
    return pod("p", program, restartPolicy="Never", volumes=volumes)


async def succeeds(place: Place) -> None:
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"


async def test_crud(place: Place) -> None:
    """ClusterTrustBundle CRUD"""
    manifest = to_manifest(trust_bundle("a"))
    await every_verb(place, manifest, lambda found: setattr(found.spec, "trustBundle", authority(1)))


async def test_many(place: Place) -> None:
    """ClusterTrustBundle mount >100"""
    await publish(place, *range(101))
    await place.output(reader(file_of(*range(101)), by_signer(place)))


async def test_by_name(place: Place) -> None:
    """ClusterTrustBundle mount single by name"""
    await publish(place, 1, 2)
    await place.output(reader(file_of(1), by_name(place, 1)))


async def test_several_volumes(place: Place) -> None:
    """ClusterTrustBundle several volumes"""
    await publish(place, 1, 2)
    await place.output(reader(file_of(1) + file_of(2), by_name(place, 1), by_signer(place, odd="0")))


async def test_all_of_a_signer(place: Place) -> None:
    """ClusterTrustBundle combine all of a signer"""
    await publish(place, 1, 2)
    await place.create(reader(file_of(2, 3), by_signer(place)))
    await place.log_until("p", "started")
    await publish(place, 3)
    await place.delete(CLUSTER_TRUST_BUNDLE, by_name(place, 1)["name"])
    await succeeds(place)


async def test_by_signer_and_labels(place: Place) -> None:
    """ClusterTrustBundle combine by signer and labels"""
    await publish(place, 1, 2, 3)
    await place.output(reader(file_of(1, 3), by_signer(place, odd="1")))


async def test_optional_without_a_match(place: Place) -> None:
    """ClusterTrustBundle optional, selector matches nothing"""
    await publish(place, 1)
    await place.output(reader("", by_signer(place, odd="0") | {"optional": True}))


async def test_optional_without_a_selector(place: Place) -> None:
    """ClusterTrustBundle optional, nil selector"""
    await publish(place, 1)
    await place.output(reader("", {"signerName": by_signer(place)["signerName"], "optional": True}))


async def starts_only_with_its_bundle(place: Place, projection: Manifest) -> None:
    await publish(place, 1)
    await place.create(reader(file_of(2), projection))
    await place.until_all(EVENT, lambda events: any("clustertrustbundle" in each.message for each in events))
    assert (await place.get(POD, "p")).status.phase == "Pending"
    await publish(place, 2)
    await succeeds(place)


async def test_required_without_a_match(place: Place) -> None:
    """ClusterTrustBundle not optional, nothing matches"""
    await starts_only_with_its_bundle(place, by_signer(place, odd="0"))


async def test_required_and_missing(place: Place) -> None:
    """ClusterTrustBundle not optional, does not exist"""
    await starts_only_with_its_bundle(place, by_name(place, 2))
