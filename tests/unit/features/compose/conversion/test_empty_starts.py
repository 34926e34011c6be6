"""An update does not take a service off its data, unless the user chooses that."""

import pytest

from orchestra.features.compose import anonymous_volumes
from orchestra.features.compose.conversion.target import ImageFacts
from orchestra.pb import storage
from tests.unit.features.compose.conversion.converting import HOME, run, service
from tests.unit.features.compose.conversion.test_own_data import NODE, WIKI, with_recorded_data

DATA = {"data/app.db": b"rows"}
FACTS = {"images": {"app": ImageFacts(volumes=["/data"])}, **NODE}


def mounting(mount):
    return service(f"restart: always, volumes: [{mount}]", "volumes: {aa: , bb: }")


def deployed(mount):
    """Returns the stored objects after the service has run."""
    stored = run(mounting(mount), **FACTS).stored
    for claim in (each for each in stored if isinstance(each, storage.PersistentVolumeClaim)):
        claim.metadata.uid = claim.spec.volumeName = "bound"
    return stored


@pytest.mark.parametrize(
    ("old", "new", "place"),
    [
        ("./data:/data", "aa:/data", f"{HOME}/shop/data"),
        ("./data:/data", "./dta:/data", f"{HOME}/shop/data"),
        ("./data:/data", "", f"{HOME}/shop/data"),
        ("", "aa:/data", "the claim app-data"),
        ("aa:/data", "bb:/data", "the claim aa"),
        ("aa:/data", "./dta:/data", "the claim aa"),
    ],
)
def test_an_empty_place_replaces_data_only_on_request(old, new, place):
    facts = {"after": deployed(old), "files": DATA | {"dta/.gitkeep": b""}, **FACTS}
    refused = run(mounting(new), may_fail=True, **facts)
    assert f"/data has its data in {place}, and would start empty" in refused.notes("error")
    chosen = run(mounting(new), starts_empty=True, **facts)
    assert (place in chosen.notes("warning"), chosen.conversion.leaves_data) == (True, True)
    assert not run(mounting(new), **facts | {"after": chosen}).conversion.leaves_data


@pytest.mark.parametrize(
    ("old", "new", "files"),
    [
        ("./data:/data", "./moved:/data", DATA | {"moved/app.db": b"rows"}),
        ("aa:/data", "./data:/data", DATA),
        ("./data:/data", "aa:/data", {}),
        ("./data:/data", "aa:/data:ro", DATA),
        ("./data:/data:ro", "aa:/data", DATA),
        ("aa:/data", "aa:/data", {}),
    ],
)
def test_other_changes_of_a_mount_need_no_choice(old, new, files):
    assert not run(mounting(new), after=deployed(old), files=files, **FACTS).conversion.leaves_data


def test_renewing_anonymous_volumes_is_such_a_choice():
    stored = deployed("")
    detached = anonymous_volumes.as_detached(anonymous_volumes.claims_of("shop", (), stored), stored)
    assert not run(mounting(""), after=detached, renewed_services=["app"], **FACTS).conversion.leaves_data


def test_a_bind_mount_keeps_its_protection_after_down():
    kept = with_recorded_data(run(WIKI, **NODE))
    typo = WIKI.replace("./data", "./dta")
    assert "shop/data on the node n1" in run(typo, after=kept, may_fail=True, **NODE).notes("error")
    assert not run(WIKI, after=kept, **NODE).conversion.leaves_data
    kept_after_choice = with_recorded_data(run(typo, after=kept, starts_empty=True, **NODE))
    assert not run(typo, after=kept_after_choice, **NODE).conversion.leaves_data
