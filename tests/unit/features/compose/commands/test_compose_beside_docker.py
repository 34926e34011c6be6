"""What `orchestra compose` makes of Docker's containers and volumes, and how it finds the engine."""

import hashlib
import io
import json
import tarfile

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.compose.commands.data.conflicts import ProjectHere, Write, find_conflicts
from orchestra.features.compose.commands.data.engine import find_engine, has_volume_on_disk
from orchestra.features.compose.commands.data.migration_plan import DockerState, plan_migration, stop_order
from orchestra.features.compose.commands.data.model import COPIED_FROM, DockerContainer, DockerMount
from orchestra.features.compose.commands.data.volume_files import chunks_of, files_in_archive
from orchestra.features.compose.conversion.target import Target
from orchestra.objects import volumes
from tests.unit.features.compose.conversion.converting import NODES, run

PGDATA = "/var/lib/postgresql/data"
TWIN = {"project": "shop", "service": "app", "image": "app:1"}


def container(source="", target="", *, is_writable=True, volume="", name="c", is_running=True, **fields):
    return DockerContainer(
        name, name, is_running, [DockerMount(source, target, is_writable, volume)], **fields
    )


@pytest.mark.parametrize(
    ("ours", "theirs", "names", "verdict"),
    [
        ("/shop/a:/a", container("/shop/a", "/a", **TWIN), [], "refuse"),
        ("/shop/a:/a", container("/shop/a", "/a", **TWIN | {"project": "b"}, folder="/shop"), [], "refuse"),
        ("/shop/a:/a", container("/shop/a", "/a", is_writable=False, **TWIN), [], ""),
        ("/shop/a:/a", container("/shop/ab", "/a", **TWIN), [], ""),
        ("/mnt/media:/data", container("/mnt/media", "/data", **TWIN), [], ""),
        (f"/srv/a:{PGDATA}", container("/srv/a", "/bitnami/postgresql", image="other"), [], "refuse"),
        (f"/srv/a/data:{PGDATA}", container("/srv/a", "/var/lib/postgresql"), [], "refuse"),
        ("/srv/a:/a", container("/srv/a", "/a", image="other"), ["PG_VERSION"], "refuse"),
        (f"/srv/a:{PGDATA}", container("/srv", "/source", image="restic"), ["PG_VERSION"], ""),
        (f"/srv/a:{PGDATA}", container("/", "/host"), ["PG_VERSION"], ""),
        ("/srv/a:/a", container("/srv/a", "/a", image="app"), ["app.sqlite"], "refuse"),
        ("/srv/a:/a", container("/srv/a", "/a", image="app"), ["Thumbs.db"], ""),
        ("/srv/a:/data", container("/srv/a", "/data", image="other"), [], ""),
        ("/srv/a:/data", container("/srv/a", "/data", image="app"), [], "warn"),
        ("/shop/data:/a", container("/shop/data", "/a"), [], "refuse"),
    ],
)
def test_only_the_same_program_on_the_same_data_is_refused(ours, theirs, names, verdict):
    write = Write("app", *ours.split(":"), "app")
    found = find_conflicts(ProjectHere("shop", "/shop"), [write], [theirs], lambda _: names)
    assert "".join("refuse" if each.is_certain else "warn" for each in found) == verdict


def test_the_variable_precedes_the_context_and_a_missing_socket_is_no_engine(tmp_path):
    for name in ("nas", "desktop"):
        folder = tmp_path / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest()
        folder.mkdir(parents=True)
        (folder / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": f"ssh://{name}"}}}))
    (tmp_path / "config.json").write_text('{"currentContext": "nas"}')
    environment = {"DOCKER_CONFIG": str(tmp_path)}
    assert find_engine(environment) == "ssh://nas"
    assert find_engine(environment | {"DOCKER_CONTEXT": "desktop"}) == "ssh://desktop"
    address = f"unix://{tmp_path}/docker.sock"
    assert find_engine(environment | {"DOCKER_HOST": address}) == ""
    (tmp_path / "docker.sock").touch()
    assert find_engine(environment | {"DOCKER_HOST": address}) == address


def test_the_volumes_of_a_stopped_rootless_engine_are_found_on_the_disk(tmp_path):
    name = tmp_path.name
    assert not has_volume_on_disk({"XDG_DATA_HOME": str(tmp_path)}, name)
    (tmp_path / "docker/volumes" / name / "_data").mkdir(parents=True)
    assert has_volume_on_disk({"XDG_DATA_HOME": str(tmp_path)}, name)


SHOP = """
services:
  web: {image: web, depends_on: [db], volumes: [/cache, "./uploads:/uploads"]}
  db: {image: db, volumes: ["data:/data"], x-orchestra: {node: n3}}
  tool: {image: tool, profiles: [tools]}
volumes: {data: }
"""
CONTAINERS = [
    container(target="/data", volume="shop_data", name="db", project="shop", service="db"),
    container(target="/cache", volume="0123", name="web", project="shop", service="web"),
]


def plan(existing=(), containers=CONTAINERS, starts="monday"):
    result = run(SHOP, after=existing)
    state = DockerState(containers, ["shop_data", "0123"], {"folder:./uploads": "/shop/uploads"}, starts)
    return plan_migration(
        result.project, Target(nodes=NODES, existing=existing, salt="a"), result.conversion, state
    )


def test_each_volume_and_data_folder_goes_to_a_node_of_its_service():
    copies = {each.claim.metadata.name: (each.source, each.node) for each in plan().copies}
    assert copies == {
        "data": ("shop_data", "n3"),
        "web-cache": ("0123", "n1"),
        "uploads": ("/shop/uploads", "n1"),
    }
    assert [each.name for each in stop_order(run(SHOP).conversion, CONTAINERS)] == ["web", "db"]


@pytest.mark.parametrize(
    ("annotations", "outcome"),
    [
        ({}, "refused"),
        ({volumes.RESTORING: volumes.AWAITS_DATA}, "refused"),
        ({COPIED_FROM: "", volumes.FIRST_COPY: "true", volumes.RESTORING: volumes.AWAITS_DATA}, "copied"),
        # A restore holds a claim that was filled long ago.
        ({COPIED_FROM: "monday", volumes.RESTORING: volumes.AWAITS_DATA}, "finished"),
        ({COPIED_FROM: "monday"}, "finished"),
        ({COPIED_FROM: "sunday"}, "refused"),
    ],
)
def test_only_an_unfinished_copy_is_replaced(annotations, outcome):
    claim = run(SHOP).all("PersistentVolumeClaim")["data"]
    claim.spec.volumeName = "pv"
    claim.metadata.annotations.update(annotations)
    found = plan([claim])
    outcomes = {
        "refused": found.errors,
        "copied": [each for each in found.copies if each.source == "shop_data"],
        "finished": found.finished,
    }
    assert [name for name, items in outcomes.items() if items] == [outcome]


@pytest.mark.parametrize(
    ("other", "advice"),
    [
        (container(volume="shop_data"), "cannot be copied meanwhile"),
        (container(project="shop", service="tool"), "--profile"),
        (container(project="shop", service="old"), "the files do not define"),
    ],
)
def test_a_container_that_would_be_left_behind_forbids_the_move(other, advice):
    [error] = plan(containers=[*CONTAINERS, other]).errors
    assert advice in error
    assert not plan(containers=[*CONTAINERS, other._replace(is_running=False)]).errors


def archive():
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        member = tarfile.TarInfo("volume/program")
        member.size, member.uid, member.gid = 100_000, 100_999, 200_000
        member.pax_headers = {"SCHILY.xattr.security.capability": "\udcff\x01"}
        tar.addfile(member, io.BytesIO(b"a" * member.size))
    return made.getvalue()


def test_an_archive_keeps_capabilities_and_the_owners_that_containers_see():
    [entry] = [each.entry for each in files_in_archive(io.BytesIO(archive()), (100_000, 200_000))]
    assert (entry.path, entry.uid, entry.gid) == (b"program", 999, 0)
    assert [(each.name, each.value) for each in entry.attributes] == [(b"security.capability", b"\xff\x01")]


def test_an_archive_that_ends_early_gives_no_copy():
    with pytest.raises(OrchestraError, match="ended early"):
        list(chunks_of(files_in_archive(io.BytesIO(archive()[:80_000]))))
