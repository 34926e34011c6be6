"""A project keeps its own data and images, and shares a volume with another project only as Docker would."""

from dataclasses import replace

import pytest

from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.data.pinning import pin_images
from orchestra.features.compose.conversion.plans import plan_down
from orchestra.features.compose.conversion.target import ForeignClaim, ImageFacts, Target
from orchestra.objects import volumes
from orchestra.objects.volumes import folder_records, links
from orchestra.pb import core, meta, storage
from tests.unit.features.compose.conversion.converting import HOME, NODES, Converted, run, service

WIKI = "services: {wiki: {image: wiki, volumes: ['./data:/pages']}}"
TESTS = "services: {tests: {image: wiki, volumes: ['./data:/scratch']}}"
OLD_FOLDER = {f"{HOME}/shop/data/index.db": b"a"}
NODE = {"local_nodes": ["n1"]}
LAPTOP = {"host_name": "laptop"}


def after_down(first, *, by_earlier_release=False):
    kept = [obj for obj in first.stored if isinstance(obj, core.ConfigMap | storage.PersistentVolumeClaim)]
    if by_earlier_release:
        for obj in kept:
            if isinstance(obj, core.ConfigMap):
                del obj.data["origins.json"]
    return kept


def elsewhere(text, after, files=OLD_FOLDER, directory=f"{HOME}/trial", **facts):
    return run(text, after=after, files=files, directory=directory, may_fail=True, **facts)


@pytest.mark.parametrize(("text", "name", "target"), [(WIKI, "wiki", "/pages"), (TESTS, "tests", "/scratch")])
def test_on_a_node_each_folder_has_its_own_data(text, name, target):
    second = elsewhere(text, after_down(run(WIKI, **NODE)), **NODE)
    assert second.mounts(name) == {target: f"host {HOME}/trial/data"}
    assert "whose files are not moved" in second.notes("warning")
    back = run(WIKI, after=second, files=OLD_FOLDER, **NODE)
    assert back.mounts("wiki") == {"/pages": f"host {HOME}/shop/data"}


@pytest.mark.parametrize("is_down", [False, True], ids=["running", "stored by 0.6.0"])
def test_an_empty_folder_does_not_silently_replace_data_that_may_be_in_use(is_down):
    first = run(WIKI, **NODE)
    existing = after_down(first, by_earlier_release=True) if is_down else first
    assert "--reuse-data" in elsewhere(WIKI, existing, **NODE).notes("error")
    reused = elsewhere(WIKI, existing, reuses_data=True, **NODE)
    for result in (reused, elsewhere(WIKI, reused, **NODE)):
        assert (result.mounts("wiki"), result.notes("error")) == (first.mounts("wiki"), "")


def with_recorded_data(first):
    """Returns what `down` keeps of a project whose service has written to ./data."""
    records = core.ConfigMap(metadata={"namespace": "shop", "name": folder_records.RECORDS})
    uses = ("service shop/wiki data:/pages",)
    folder_records.put(records, folder_records.FolderRecord("n1", f"{HOME}/shop/data", uses, file_count=1))
    return [*after_down(first), records]


def test_neither_a_new_checkout_nor_a_claim_takes_the_place_of_recorded_data():
    kept = with_recorded_data(run(WIKI, **NODE))
    advice = f"volume start-empty {HOME}/shop/data -n shop"
    assert advice in elsewhere(WIKI, kept, OLD_FOLDER | {"data/.gitkeep": b""}, **NODE).notes("error")
    assert not elsewhere(TESTS, kept, **NODE).notes("error")
    on_other_node = WIKI.replace("image: wiki", "image: wiki, x-orchestra: {node: n2}")
    assert advice in elsewhere(on_other_node, kept, **LAPTOP).notes("error")


@pytest.mark.parametrize("folder", ["moved", "shop-link"])
def test_a_moved_or_linked_folder_takes_its_data_along(folder):
    files = OLD_FOLDER if folder == "shop-link" else {"data/index.db": b"a"}
    second = elsewhere(WIKI, run(WIKI, **NODE), files, f"{HOME}/{folder}", **NODE)
    assert second.mounts("wiki") == {"/pages": f"host {HOME}/{folder}/data"}
    assert second.notes("warning") + second.notes("error") == ""


@pytest.mark.parametrize("by_earlier_release", [False, True])
@pytest.mark.parametrize("first_machine", [NODE, {"host_name": "desktop"}], ids=["node", "desktop"])
def test_another_machine_gets_the_data_only_for_the_same_project(first_machine, by_earlier_release):
    first = run(WIKI, **first_machine)
    kept = after_down(first, by_earlier_release=by_earlier_release)
    assert "whose service wiki mounts it at /pages" in elsewhere(TESTS, kept, **LAPTOP).notes("error")
    same = elsewhere(WIKI.replace("image: wiki", "image: fork"), kept, **LAPTOP)
    assert (same.mounts("wiki"), same.notes("error")) == (first.mounts("wiki"), "")
    # From now on the folder is known, so its file may change in any way.
    changed = elsewhere(TESTS, same, **LAPTOP)
    assert (changed.mounts("tests")["/scratch"], changed.notes("error")) == (
        first.mounts("wiki")["/pages"],
        "",
    )


def test_on_a_laptop_a_claim_follows_a_moved_folder_but_no_second_one():
    first = run(WIKI, **LAPTOP)
    assert f"the project in {HOME}/shop" in elsewhere(WIKI, first, **LAPTOP).notes("error")
    for result in (
        elsewhere(WIKI, first, files={}, **LAPTOP),
        elsewhere(WIKI, first, directory=f"{HOME}/shop-link", **LAPTOP),
        elsewhere(WIKI, first, reuses_data=True, **LAPTOP),
    ):
        assert (result.mounts("wiki"), result.notes("error")) == ({"/pages": "claim data"}, "")


def test_a_pasted_file_gets_the_data_only_for_the_same_project():
    first = run(WIKI, **NODE)

    def pasted(text):
        return convert(run(text).project, Target(nodes=NODES, existing=first.stored, salt="a"))

    assert (pasted(WIKI).has_errors, pasted(TESTS).has_errors) == (False, True)


def test_an_earlier_release_can_read_the_locations():
    [stored] = run(WIKI, **NODE).all("ConfigMap").values()
    assert "folders" not in stored.data["locations.json"]
    assert "program" not in stored.data["locations.json"]


def pinned(text, first, digest, *, running="sha256:1", recreated=()):
    """Returns the conversion after `first`, whose pod runs a digest, if the tag means `digest`."""
    template = first.template("app")
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.name, pod.metadata.namespace = "app-0", "shop"
    pod.metadata.ownerReferences.add(name="app")
    pod.status.containerStatuses.add(name="app", imageID=f"docker.io/library/app@{running}")
    project = run(text).project
    target = Target(nodes=NODES, existing=[*first.stored, pod][: None if running else -1], salt="a")
    target = replace(target, images={f"app@{digest}": ImageFacts()})
    return Converted(project, convert(project, pin_images(project, target, {"app": digest}, recreated)))


def test_a_service_that_runs_a_bare_tag_is_pinned_when_its_containers_are_replaced_anyway():
    text = service("restart: always, pull_policy: always")
    first = run(text)
    assert pinned(text, first, "sha256:1").workload("app") == first.workload("app")
    for result, digest in (
        (pinned(text, first, "sha256:2"), "sha256:2"),
        (pinned(text, first, "sha256:1", recreated=["app"]), "sha256:1"),
        (pinned(text, first, "sha256:1", running=""), "sha256:1"),
        (pinned(service("restart: always, tty: true"), first, "sha256:1"), "sha256:1"),
    ):
        container = result.container("app")
        assert (container.image, container.imagePullPolicy) == (f"app@{digest}", "IfNotPresent")


def test_another_spelling_of_the_same_digest_replaces_nothing():
    text = service("restart: always")
    first = run(text, references={"app": "app:latest@sha256:1"})
    assert pinned(text, first, "sha256:1").workload("app") == first.workload("app")


PHOTOS = service("volumes: ['files:/files']", "volumes: {files: {name: photos}}")


def deployed_claim(text=PHOTOS, project="gallery", *, crosses_users=False, **facts):
    """Returns the claim of another project, with a volume on n2."""
    [claim] = run(text, project=project, **facts).all("PersistentVolumeClaim").values()
    name = claim.spec.volumeName = f"pv-{project}"
    volume = storage.PersistentVolume(metadata=meta.ObjectMeta(name=name))
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volume.spec.capacity["storage"].string = "1Gi"
    volume.spec.claimRef.name = claim.metadata.name
    volumes.set_home(volume, "volumes")
    volumes.set_node(volume, "n2")
    return ForeignClaim(claim, volume, crosses_users)


def test_a_volume_of_the_same_name_gets_a_link_once():
    other = [deployed_claim()]
    first = run(PHOTOS, foreign_claims=other)
    [link] = first.all("PersistentVolume").values()
    assert (volumes.link_source(link), links.node_of(link)) == ("pv-gallery", "n2")
    for foreign in (other, None):
        again = run(PHOTOS, after=first, foreign_claims=foreign)
        assert again.all("PersistentVolumeClaim")["photos"].spec.volumeName == link.metadata.name
        assert (again.all("PersistentVolume"), again.notes("warning")) == ({}, "")
    pinned_away = PHOTOS.replace("image: app", "image: app, x-orchestra: {node: n1}")
    assert "cannot run on n2" in run(pinned_away, foreign_claims=other, may_fail=True).notes("error")


def test_an_external_volume_finds_the_default_name_of_another_project():
    wiki = service("volumes: ['db_data:/a']", "volumes: {db_data: }")
    text = service("volumes: ['aa:/a']", "volumes: {aa: {external: true, name: wiki_db_data}}")
    assert run(text, foreign_claims=[deployed_claim(wiki, "wiki")]).all("PersistentVolume")
    neighbour = deployed_claim(wiki, "wiki", namespace="shop").claim
    assert run(text, after=[neighbour]).mounts("app") == {"/a": "claim db-data"}
    unrelated = [deployed_claim(wiki, "blog")]
    assert "no project has a volume" in run(text, foreign_claims=unrelated, may_fail=True).notes("error")


def test_the_same_project_in_another_namespace_has_its_own_volumes():
    text = service("volumes: ['data:/a']", "volumes: {data: }")
    result = run(text, namespace="staging", foreign_claims=[deployed_claim(text, "shop")])
    assert (result.all("PersistentVolume"), result.notes("warning")) == ({}, "")


@pytest.mark.parametrize("facts", [{"crosses_users": True}, {"namespace": "team"}])
def test_a_volume_crosses_to_other_users_only_on_request(facts):
    other = [deployed_claim(**facts)]
    unasked = run(PHOTOS, foreign_claims=other)
    advice = f"x-orchestra: {{namespace: {other[0].claim.metadata.namespace}}}"
    assert not unasked.all("PersistentVolume")
    assert advice in unasked.notes("warning")
    asked = run(PHOTOS.replace("name: photos", f"name: photos, {advice}"), foreign_claims=other)
    assert asked.all("PersistentVolume")


def test_a_volume_that_cannot_be_shared_says_so():
    assert "starts empty" in run(PHOTOS, foreign_claims=None).notes("warning")
    other = deployed_claim()
    assert "has other files" in run(PHOTOS, after=run(PHOTOS), foreign_claims=[other]).notes("warning")
    unbound = [other._replace(volume=None)]
    assert "start that project first" in run(PHOTOS, foreign_claims=unbound, may_fail=True).notes("error")
    other.volume.metadata.annotations[volumes.MIRROR] = "{}"
    assert "into one namespace" in run(PHOTOS, foreign_claims=[other], may_fail=True).notes("error")


def test_down_keeps_a_volume_that_another_project_shares():
    claim, volume, _ = deployed_claim()
    assert plan_down("gallery", "gallery", [claim, volume], volumes=True).stages == [[claim]]
    volume.metadata.annotations[links.SHARED_WITH] = "backup/photos"
    plan = plan_down("gallery", "gallery", [claim, volume], volumes=True)
    assert (plan.stages, plan.shared_claims) == ([], {"photos": ["backup/photos"]})
