"""The owner's choices of what backups save, and the data that an upgrade newly covers."""

import asyncio
from collections import defaultdict

import pytest

from orchestra.base.errors import BadRequest
from orchestra.features.backups.control.coverage import choosing
from orchestra.features.backups.model import backup_choices
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects.kinds import PERSISTENT_VOLUME as PV
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM as PVC
from orchestra.objects.kinds import POD, kind_of
from orchestra.objects.volumes import backups
from orchestra.pb import apps, core, storage
from orchestra.pb.ledger_v1_pb2 import ChooseRequest
from tests.conformance.claims import claim, user, volume
from tests.conformance.place import message
from tests.unit.control.rig import scheduled_world
from tests.unit.features.compose.conversion.converting import run

SHOP = f"""
services:
  web:
    image: a
    volumes: [./data:/d, ./thumbnails:/t, /mnt/library:/l, /mnt/shared:/s]
    labels: {{{backups.SKIP_PATHS}: /t}}
  worker: {{image: a, volumes: [/mnt/shared:/s]}}
"""


class Cluster:
    def __init__(self, text=SHOP):
        self.namespace = core.Namespace(metadata={"name": "shop"})
        self.project = []
        self.others = []
        self.up(text)

    def up(self, text):
        stored = run(text, local_nodes=["n1"], after=self.project).stored
        self.project = [each for each in stored if not isinstance(each, core.Namespace)]

    def down(self):
        self.project = [each for each in self.project if isinstance(each, core.ConfigMap)]

    @property
    def objects(self):
        by_kind = defaultdict(list)
        for each in (self.namespace, *self.project, *self.others):
            by_kind[kind_of(each).resource].append(each)
        return by_kind

    @property
    def saved(self):
        return {each.title: each for each in data_sources(self.objects) if not each.left_out}

    @property
    def problems(self):
        return choosing.undecided_problems(data_sources(self.objects))

    def choose(self, *names, includes):
        plan = choosing.plan_choice(self.objects, ChooseRequest(names=names, includes=includes))
        choosing.apply_changes(self.namespace, plan.changes["shop"])
        return plan

    def upgrade(self):
        choosing.apply_changes(self.namespace, choosing.newly_covered(self.objects)["shop"])

    def add_nfs_claim(self, name, *, read_only=False):
        reference = {"namespace": "shop", "name": name, "uid": name}
        spec = {"claimRef": reference, "persistentVolumeSource": {"nfs": {"server": "nas", "path": "/a"}}}
        pod = core.Pod(metadata={"namespace": "shop", "name": f"{name}-user"})
        pod.spec.volumes.add(name="v").volumeSource.persistentVolumeClaim.claimName = name
        pod.spec.containers.add().volumeMounts.add(name="v", mountPath="/v", readOnly=read_only)
        claim = storage.PersistentVolumeClaim(metadata=reference, spec={"volumeName": name})
        self.others += [storage.PersistentVolume(metadata={"name": name}, spec=spec), claim, pod]
        return claim


def test_an_upgrade_uploads_nothing_new_until_the_owner_has_chosen():
    cluster = Cluster()
    cluster.add_nfs_claim("films")
    cluster.upgrade()
    cluster.down()
    cluster.up(SHOP)
    assert cluster.saved.keys() == {"./data"}
    (problem,) = cluster.problems
    assert ("films" in problem.text, "/mnt/library" in problem.text, problem.is_warning) == (
        True,
        True,
        False,
    )

    cluster.add_nfs_claim("later")
    cluster.choose("/mnt/library", includes=True)
    cluster.choose("films", "/mnt/shared/", includes=False)
    assert (cluster.saved.keys(), cluster.problems) == ({"./data", "/mnt/library", "later"}, [])


MEDIA = """
services:
  browser: {image: a, volumes: [/mnt/media:/m]}
  films: {image: a, volumes: [/mnt/media/films:/f]}
  trailers: {image: a, volumes: [/mnt/media/films/trailers:/t]}
"""


def test_an_upgrade_uploads_no_folder_inside_an_undecided_one():
    cluster = Cluster(MEDIA)
    cluster.upgrade()
    assert not cluster.saved
    cluster.choose("/mnt/media", includes=True)
    assert (cluster.saved.keys(), cluster.problems) == ({"/mnt/media"}, [])
    cluster.choose("/mnt/media", includes=False)
    assert (cluster.saved, cluster.problems) == ({}, [])


def test_an_upgrade_uploads_no_folder_of_a_project_that_is_down_meanwhile():
    cluster = Cluster()
    cluster.down()
    origins = [(each, each.data.pop("origins.json", None)) for each in cluster.project]
    assert any(text for _, text in origins)
    cluster.upgrade()
    cluster.up(SHOP)
    assert cluster.saved.keys() == {"./data"}


def test_an_excluded_path_takes_the_folders_inside_it_along_but_an_application_does_not():
    cluster = Cluster(MEDIA)
    cluster.choose("/mnt/media", includes=False)
    assert not cluster.saved
    cluster.choose("/mnt/media/films", includes=True)
    assert cluster.saved.keys() == {"/mnt/media/films"}
    assert cluster.saved["/mnt/media/films"].folder.excludes == []

    cluster = Cluster(MEDIA)
    cluster.choose("browser", includes=False)
    assert cluster.saved.keys() == {"/mnt/media/films"}


def test_a_project_of_the_last_release_uploads_nothing_that_its_labels_left_out_once_it_is_down():
    cluster = Cluster()
    cluster.upgrade()
    cluster.down()
    for each in cluster.project:
        each.data.pop("origins.json", None)
    assert cluster.saved.keys() == {"./data"}


def test_an_excluded_application_stays_out_with_its_later_data_but_not_with_what_it_shares():
    cluster = Cluster()
    outcomes = cluster.choose("web", includes=False).outcomes
    assert sum("another application writes to" in each for each in outcomes) == 1
    cluster.up(SHOP.replace("./data:/d", "./data:/d, ./more:/m"))
    assert cluster.saved.keys() == {"/mnt/shared"}
    cluster.choose("./data", includes=True)
    assert cluster.saved.keys() == {"/mnt/shared", "./data"}
    cluster.choose("shop", includes=False)
    assert not cluster.saved
    cluster.choose("shop", "web", includes=True)
    assert cluster.saved.keys() == {"./data", "./more", "/mnt/library", "/mnt/shared"}
    assert backup_choices.CHOICES not in cluster.namespace.metadata.annotations


def test_the_claims_of_a_stateful_set_belong_to_it_without_pods():
    cluster = Cluster()
    cluster.add_nfs_claim("data-db-3")
    cluster.others.pop()
    stateful_set = apps.StatefulSet(metadata={"namespace": "shop", "name": "db"})
    stateful_set.spec.volumeClaimTemplates.add().metadata.name = "data"
    cluster.others.append(stateful_set)
    cluster.choose("db", includes=False)
    assert "data-db-3" not in cluster.saved


def test_a_choice_outranks_an_annotation_only_if_it_had_to():
    cluster = Cluster()
    claim = cluster.add_nfs_claim("films")
    cluster.add_nfs_claim("music", read_only=True)
    cluster.upgrade()
    cluster.choose("films", "music", "./thumbnails", includes=True)
    assert cluster.saved.keys() >= {"films", "music", "./thumbnails"}
    claim.metadata.annotations[backups.BACKUP] = "false"
    assert "films" not in cluster.saved


def test_a_part_of_a_folder_is_excluded_by_either_of_its_paths():
    cluster = Cluster()
    data = cluster.saved["./data"].folder.path
    cluster.choose("./data/cache", f"{data}/logs", "/mnt/library/films", includes=False)
    assert cluster.saved["./data"].folder.excludes == ["/cache", "/logs"]
    assert cluster.saved["/mnt/library"].folder.excludes == ["/films"]
    assert cluster.choose("./data/logs", includes=True).is_saved
    assert cluster.saved["./data"].folder.excludes == ["/cache"]
    assert not cluster.choose("./thumbnails/small", includes=True).is_saved


@pytest.mark.parametrize("name", ["nothing", "/mnt", "/mnt/library2", "./data/../x", "./data/*.tmp"])
def test_an_unknown_name_is_refused(name):
    with pytest.raises(BadRequest):
        Cluster().choose("./data", name, includes=False)


@pytest.mark.parametrize("text", ["", "[]", '{"project/shop/data": []}', "[" * 5000])
def test_a_damaged_annotation_leaves_nothing_out(text):
    cluster = Cluster()
    cluster.namespace.metadata.annotations[backup_choices.CHOICES] = text
    assert "./data" in cluster.saved


async def test_a_claim_that_pods_only_ever_read_stays_left_out_without_them():
    async def left_out_after(name, *, is_read_only):
        pod = message(user(name, "true", "films"))
        pod.metadata.namespace = "default"
        pod.spec.volumes[0].volumeSource.persistentVolumeClaim.readOnly = is_read_only
        await world.objects.create(pod)
        await asyncio.sleep(5)
        await world.objects.delete(POD, "default", name)
        await asyncio.sleep(5)
        objects = {kind.resource: world.informers.of(kind).list() for kind in (PV, PVC, POD)}
        (source,) = data_sources(objects)
        assert not objects[POD.resource]
        return source.left_out

    async with scheduled_world() as world:
        export = volume("nas", storageClassName="nas", nfs={"server": "nas", "path": "/films"})
        await world.create(export, claim("films", storageClassName="nas"))
        assert await left_out_after("player", is_read_only=True) == "its pods only read it"
        assert await left_out_after("importer", is_read_only=False) == ""
        assert await left_out_after("player", is_read_only=True) == ""
