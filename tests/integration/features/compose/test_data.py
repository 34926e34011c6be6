"""Projects keep their data and images beside other projects and beside Docker, and move over from Docker."""

import asyncio
import contextlib
import json
import os
import shutil
import socket
import stat
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from tests.docker_engine import docker_engine, needs_docker
from tests.images import busybox, layer
from tests.integration.features.compose.images import publish
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "busybox"), pytest.mark.asyncio(loop_scope="module")]

IDLE = {"image": "busybox", "init": True, "command": ["sleep", "999"], "restart": "always"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


@pytest.fixture(scope="module")
def engine(site):
    with docker_engine(site.root / "docker", mirror=site.registry.address) as running:
        yield running


@pytest.fixture
def docker(engine, monkeypatch):
    """The engine, at which the command line is pointed too."""
    for name, value in engine.environment.items():
        monkeypatch.setenv(name, value)
    return engine


def compose_file(volumes=None, **services):
    return json.dumps({"services": services, "volumes": volumes or {}}, indent=1)


async def test_a_service_keeps_its_image_until_its_own_up(site):
    def push(version):
        site.registry.push("library/db:latest", [busybox(), layer({"/version": version})], {})

    async def versions():
        return [(await each.type("compose exec -T db cat /version")).out for each in (pinned, by_tag)]

    push("1")
    text = compose_file(db=IDLE | {"image": "db"})
    pinned, by_tag, other = (site.project(name, text) for name in ("pinned", "by-tag", "other"))
    await pinned.type("compose up -d")
    # As in the workloads of earlier releases, the manifests have no digest.
    await by_tag.type("compose manifests -o manifests.yaml")
    await by_tag.type("apply -f manifests.yaml --wait")
    push("2")
    await other.type("compose pull")

    await by_tag.type("compose restart")
    await pinned.type("delete pods --all -n pinned")
    await pinned.type("compose start")
    assert await versions() == ["1", "1"]

    for each in (pinned, by_tag):
        await each.type("compose up -d")
    assert await versions() == ["2", "2"]


async def test_projects_share_a_volume_until_the_last_one_gives_it_up(site):
    tool = {"image": "busybox", "volumes": ["files:/files"]}
    gallery = site.project("gallery", compose_file({"files": {}}, tool=tool))
    backup = site.project("backup", compose_file({"files": {"name": "gallery_files"}}, tool=tool))
    await gallery.type("compose run --rm -T tool touch /files/holiday")
    assert (await backup.type("compose run --rm -T tool ls /files")).out == "holiday\n"

    assert "namespace backup shares files" in (await gallery.type("compose down -v")).err
    refusal = await gallery.type("volume convert files -n gallery", code=1)
    assert "other claims share its files" in refusal.err
    await gallery.type("delete namespace gallery")
    assert (await backup.type("compose run --rm -T tool ls /files")).out == "holiday\n"

    async def remaining():
        found = await site.client.list(PERSISTENT_VOLUME)
        return [each for each in found if each.spec.claimRef.namespace in ("gallery", "backup")]

    await backup.type("compose down -v")
    await until(remaining, lambda found: not found)


async def test_only_the_owners_choice_lets_a_folder_or_a_volume_start_empty(site):
    db = IDLE | {"volumes": ["./data:/data", "rows:/rows"]}
    folder = site.project("afresh", compose_file({"rows": {}}, db=db))
    await folder.type("compose up -d")
    await folder.type("compose exec -T db touch /data/table")
    await until(lambda: folder.type("get configmaps -n afresh -o yaml"), lambda it: "file_count" in it.out)
    await folder.type("compose down")
    shutil.rmtree(folder.path / "data")
    assert "volume start-empty" in (await folder.type("compose up -d", code=1)).err
    await folder.type("compose down -v")
    await folder.type("compose up -d")

    await folder.type("compose down")
    claim = await site.client.get(PERSISTENT_VOLUME_CLAIM, "afresh", "rows")
    shutil.rmtree(site.cluster.data_dir / "n1/volumes" / claim.spec.volumeName / "data")
    await folder.type("compose up -d", code=1)
    await until(lambda: folder.type("get pvc rows -n afresh -o yaml"), lambda it: "data-missing" in it.out)
    await folder.type("volume start-empty rows -n afresh")
    await folder.type("compose up -d")
    await folder.type("compose down -v")


@needs_docker
async def test_a_folder_that_docker_has_open_is_refused_unless_it_is_meant_to_be_shared(
    site, docker, monkeypatch
):
    media = f"{site.root}/media:/media"
    text = compose_file({"cache": {}}, db=IDLE | {"volumes": ["./data:/data", "cache:/cache", media]})
    folder = site.project("twice", text)
    docker.output("compose up -d", cwd=folder.path)

    for line in ("compose up -d", "compose run db true", "apply -f compose.yaml", "compose -p second up -d"):
        said = (await folder.type(line, code=1)).err
        assert f"container twice-db-1 has {folder.path}/data open" in said
        assert ("migrate" in said, "/media" in said) == (True, False)
    with socket.socket(socket.AF_UNIX) as stuck, monkeypatch.context() as patch:
        stuck.bind(str(site.root / "stuck.sock"))
        stuck.listen()
        patch.setenv("DOCKER_HOST", f"unix://{site.root}/stuck.sock")
        assert f"has {folder.path}/data open" in (await folder.type("compose up -d", code=1)).err
    assert not await site.client.list(PERSISTENT_VOLUME_CLAIM, "twice")

    reader = site.project("reader", compose_file(a=IDLE | {"volumes": ["../twice/data:/data:ro", media]}))
    assert "Docker" not in (await reader.type("compose up -d")).err

    docker.output("compose stop", cwd=folder.path)
    said = (await folder.type("compose up -d", code=1)).err
    assert "the volume cache would start empty, although Docker has its data" in said
    assert ("compose migrate" in said, "--start-empty" in said) == (True, True)
    assert not await site.client.list(PERSISTENT_VOLUME_CLAIM, "twice")
    said = (await folder.type("compose up -d --start-empty")).err
    assert "twice-db-1 comes back when Docker next starts" in said
    # The choice lasts.
    await folder.type("compose down -v")
    await folder.type("compose up -d")
    assert "has data here already" in (await folder.type("compose migrate", code=1)).err

    await folder.type("compose stop")
    docker.output("compose start", cwd=folder.path)
    assert "/data open" in (await folder.type("compose start", code=1)).err


def add_unusual_files(folder):
    (folder / "setuid").write_bytes(os.urandom(3 << 20))
    os.chown(folder / "setuid", 12, 34)
    (folder / "setuid").chmod(0o4750)
    os.setxattr(folder / "setuid", "user.note", b"\xff")
    os.link(folder / "setuid", folder / "hard link")
    (folder / os.fsdecode(b"\xff link")).symlink_to("/nowhere")
    os.mkfifo(folder / "pipe")
    with (folder / "sparse").open("wb") as file:
        file.seek(20 << 20)
        file.write(b"end")


def describe(folder, *, is_exact=True):
    """Returns all that a copy must preserve. Docker's archives have only seconds, and no attributes."""
    found = {}
    for path in (folder, *folder.rglob("*")):
        status = path.lstat()
        is_file = stat.S_ISREG(status.st_mode)
        found[path.relative_to(folder)] = (
            (status.st_mode, status.st_uid, status.st_gid, status.st_nlink),
            status.st_mtime_ns if is_exact else int(status.st_mtime),
            hash(path.read_bytes()) if is_file else path.is_symlink() and path.readlink(),
            {name: os.getxattr(path, name) for name in os.listxattr(path)} if is_file and is_exact else {},
        )
    return found


async def folder_of_claim(site, namespace, name):
    claim = await site.client.get(PERSISTENT_VOLUME_CLAIM, namespace, name)
    [folder] = site.cluster.data_dir.glob(f"*/volumes/{claim.spec.volumeName}/data")
    return folder


def folder_of_volume(docker, name):
    return Path(docker.output(f"volume inspect --format {{{{.Mountpoint}}}} {name}").strip())


@needs_docker
async def test_postgresql_moves_over_from_docker_with_its_rows_its_files_and_its_version(site, docker):
    def state_in_docker(service):
        template = "{{.State.Status}},{{.HostConfig.RestartPolicy.Name}}"
        return docker.output(f"inspect --format {template} moving-{service}-1").strip()

    publish(site.registry, "postgres:17")
    db = {
        "image": "postgres:17",
        "restart": "always",
        "environment": {"POSTGRES_USER": "postgres", "POSTGRES_PASSWORD_FILE": "/password"},
        # The database is in the image's anonymous volume.
        "volumes": ["./password:/password:ro", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro"],
        "healthcheck": {"test": "pg_isready -h localhost", "interval": "200ms", "retries": 1000},
    }
    app = IDLE | {"image": "only-local", "volumes": ["files:/files"], "depends_on": ["db"]}
    files = {"password": "secret", "schema.sql": "create table notes as select generate_series(1, 5000) n;"}
    folder = site.project("moving", compose_file({"files": {"external": True}}, db=db, app=app), files)
    docker.output("import - only-local", stdin=busybox())
    docker.output("volume create files")
    # In Docker, the application ignores its stop signal. So the first move is interrupted while it waits.
    stubborn = {"stop_signal": "SIGWINCH", "stop_grace_period": "5m"}
    folder.write("stubborn.yaml", json.dumps({"services": {"app": stubborn}}))
    docker.output("compose -f compose.yaml -f stubborn.yaml up --wait", cwd=folder.path)
    psql = "exec -T -u postgres db psql -h localhost -Atc"
    docker.output(f"compose {psql} 'insert into notes values (1000000)'", cwd=folder.path)
    add_unusual_files(folder_of_volume(docker, "files"))
    original = describe(folder_of_volume(docker, "files"))
    # Neither the registry's tag nor Docker's means the version that runs any more.
    site.registry.push("library/postgres:17", [busybox()], {})
    docker.output("pull postgres:17")

    async with folder.start("compose migrate"):
        await until(lambda: state_in_docker("app"), lambda state: state == "running,no")
    docker.output("kill moving-app-1")
    assert "has not finished" in (await folder.type("compose up -d", code=1)).err
    said = (await folder.type("compose migrate")).err

    assert "Updated" not in (await folder.type("compose up --wait")).err
    rows = await folder.type(f"compose {psql} 'select count(*), max(n) from notes'")
    assert rows.out == "5001|1000000\n"
    assert "database system was shut down at" in (await folder.type("compose logs db")).out
    copy = await folder_of_claim(site, "moving", "files")
    assert describe(copy) == original == describe(folder_of_volume(docker, "files"))
    assert (copy / "sparse").stat().st_blocks < 1000
    assert state_in_docker("db") == "exited,no"

    for line in said.partition("To go back to it:\n")[2].splitlines():
        program, _, arguments = line.strip().partition(" ")
        if program == "docker":
            docker.output(arguments, cwd=folder.path)
        else:
            await folder.type(arguments)
    assert state_in_docker("db") == "running,always"
    assert (await folder.type("compose run --rm -T db sh -c 'echo $PG_VERSION'")).out == "17\n"
    assert "has data here already" in (await folder.type("compose migrate", code=1)).err


async def pass_on(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


@needs_docker
async def test_the_volumes_of_a_remote_engine_are_read_through_its_api(site, docker, monkeypatch):
    folder = site.project("remote", compose_file({"files": {}}, app=IDLE | {"volumes": ["files:/files"]}))
    docker.output("compose up -d", cwd=folder.path)
    add_unusual_files(folder_of_volume(docker, "remote_files"))
    containers = docker.output("ps --all --quiet")

    async def relay(reader, writer):
        engine_reader, engine_writer = await asyncio.open_unix_connection(docker.socket)
        await asyncio.gather(pass_on(reader, engine_writer), pass_on(engine_reader, writer))

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        docker.output(f"context create nas --docker host=tcp://127.0.0.1:{port}")
        monkeypatch.setenv("DOCKER_CONTEXT", "nas")
        monkeypatch.delenv("DOCKER_HOST")
        assert "Read through Docker" in (await folder.type("compose migrate")).err
    monkeypatch.delenv("DOCKER_CONTEXT")
    copy = await folder_of_claim(site, "remote", "files")
    assert describe(copy, is_exact=False) == describe(
        folder_of_volume(docker, "remote_files"), is_exact=False
    )
    assert (copy / "sparse").stat().st_blocks < 1000
    assert docker.output("ps --all --quiet") == containers
