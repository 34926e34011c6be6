"""Containers keep their files and logs while they are stopped, and the commands that act on containers."""

import io
import json
import os
import socket
import tarfile

import pytest
import pytest_asyncio

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, POD
from tests.images import busybox, layer
from tests.integration.features.compose.site import open_site
from tests.integration.features.compose.test_commands import fetch, rows, service, services
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "busybox"), pytest.mark.asyncio(loop_scope="module")]

# It prints how often it has started, by a file outside of any volume.
COUNT = "echo x >> /count; echo run $$(wc -l < /count) on $$(hostname)"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


async def states(folder):
    return {row["Service"]: (row["State"], row["ExitCode"]) for row in await rows(folder, "-a")}


async def log_of(folder, name, lines):
    said = await until(
        lambda: folder.type(f"compose logs --no-log-prefix {name}"),
        lambda said: said.out.count("\n") >= lines,
    )
    return said.out.splitlines()


async def test_a_stopped_container_keeps_its_files_and_gives_up_its_name_and_port(site):
    text = services(
        db=service(f"{COUNT}; exec httpd -f -h /", restart="always", ports=["8181:80"], volumes=["/data"]),
        job=service(f"{COUNT}; exec sleep 999", depends_on=["db"]),
        other=service("exec sleep 999", restart="always"),
    )
    folder = site.project("kept", text)
    await folder.type("compose up -d")
    ids = (await folder.type("compose ps -q")).out
    assert (await folder.type("compose port db 80")).out == "0.0.0.0:8181\n"
    await folder.type("compose stop db job")
    assert await states(folder) == {"db": ("exited", 143), "job": ("exited", 143), "other": ("running", 0)}
    assert len(await log_of(folder, "db", 1)) == 1
    assert "bad address" in (await folder.type("compose exec other wget db", code=1)).err
    with socket.create_server(("", 8181)):
        pass
    assert "is not running" in (await folder.type("compose port db 80", code=1)).err
    status = (await folder.type("status")).out
    assert "Stopped" in status
    assert "roblem" not in status

    await folder.type("compose start job")
    assert await until(lambda: fetch("http://127.0.0.1:8181/count"), retry_on=OSError) == b"x\nx\n"
    await folder.type("compose kill db job")
    assert (await states(folder))["db"] == ("exited", 137)
    assert "Updated" not in (await folder.type("compose up -d")).err
    await folder.type("compose restart -t 0 job")
    assert [line[:5] for line in await log_of(folder, "job", 4)] == ["run 1", "run 2", "run 3", "run 4"]
    assert (await folder.type("compose logs --tail 2 job")).out.count("run") == 2
    assert (await folder.type("compose ps -q")).out == ids

    # The replacement of a stopped pod does not run.
    await folder.type("compose stop other")
    await folder.type("delete pods -n kept -l orchestra.dev/compose-service=other")
    await until(
        lambda: site.client.list(POD, "kept", labels="orchestra.dev/compose-service=other"),
        lambda pods: (
            [each.state.waiting.reason for pod in pods for each in pod.status.containerStatuses]
            == ["Stopped"]
        ),
    )
    await folder.type("compose start")
    assert (await states(folder))["other"] == ("running", 0)
    await folder.type("compose down -v -t 0")
    assert not (await site.client.list(POD, "kept")).items


async def test_a_container_that_has_exited_continues_with_its_files(site):
    folder = site.project(
        "again", services(once=service(f"{COUNT}; test -e /again || ! touch /again", ports=["8182:80"]))
    )
    assert "once-1 exited with code 1" in (await folder.type("compose up")).out
    (name,) = (await folder.type("compose ps -aq")).out.split()
    assert (
        await folder.type("compose wait once", code=1)
    ).out == f'container "{name}" exited with status code 1\n'
    await until(lambda: socket.create_server(("", 8182)).close() is None, retry_on=OSError)
    await folder.type("compose start")
    await folder.type("compose wait once")
    lines = (await folder.type("compose up")).out.splitlines()
    assert [line for line in lines if line.startswith("once-1")] == [
        f"once-1  | run 3 on {name}",
        "once-1 exited with code 0",
    ]
    assert await log_of(folder, "once", 3) == [f"run {number} on {name}" for number in (1, 2, 3)]
    assert len(await site.client.list(POD, "again")) == 1
    assert "run 1" in (await folder.type("compose up --force-recreate")).out
    assert (await folder.type("compose rm -f")).out == "Going to remove once-1\n"
    assert await rows(folder, "-a") == []


async def test_pause_and_signals_reach_one_container_of_a_pod(site):
    script = (
        "trap 'echo reloaded' HUP; trap 'exit 5' TERM; echo up; while true; do echo >> /t/n; sleep 0.02; done"
    )
    check = {"test": "true", "interval": "100ms", "timeout": "5s", "retries": 1}
    text = services(
        net=service("exec sleep 999", restart="always"),
        app=service(
            script, restart="always", network_mode="service:net", volumes=["./t:/t"], healthcheck=check
        ),
    )
    folder = site.project("paused", text, {"t/n": ""})
    ticks = folder.path / "t/n"
    await folder.type("compose up --wait")
    await folder.type("compose pause app")
    size = ticks.stat().st_size
    assert "(Paused)" in (await folder.type("compose ps app")).out
    assert "paused" in (await folder.type("compose exec app true", code=1)).err
    await folder.type("compose exec net sleep 0.2")
    assert ticks.stat().st_size == size
    await folder.type("compose unpause")
    await until(lambda: ticks.stat().st_size > size)
    await folder.type("compose kill -s hup app")
    assert await log_of(folder, "app", 2) == ["up", "reloaded"]
    await folder.type("compose pause")
    await folder.type("compose stop -t 60 app")
    assert await states(folder) == {"app": ("exited", 5), "net": ("paused", 0)}
    await folder.type("compose start --wait")
    await log_of(folder, "app", 3)
    await folder.type("compose kill -s TERM app")
    await until(lambda: states(folder), lambda found: found == {"app": ("exited", 5), "net": ("running", 0)})
    await folder.type("compose pause")
    await folder.type("compose down")


async def test_create_no_recreate_and_anonymous_volumes(site):
    site.registry.push("library/single:latest", [busybox()], {})

    def write(word):
        script = f"echo {word} >> /anonymous/log; exec sleep 999"
        folder.write(
            "compose.yaml",
            services(a=service(script, image="single", restart="always", volumes=["/anonymous"])),
        )

    async def up(flags):
        await folder.type(f"compose up -d {flags}")
        said = await until(
            lambda: folder.type("compose exec a sh -c 'cat /anonymous/log; true'"), lambda said: said.out
        )
        return said.out.split()

    folder = site.project("made", "")
    write("one")
    await folder.type("compose create")
    await folder.type("compose up --no-start")
    assert (await rows(folder), await states(folder)) == ([], {"a": ("created", 0)})
    write("two")
    assert await up("--no-recreate") == ["one"]
    assert await up("-V") == ["two"]
    write("three")
    await folder.type("compose down")
    assert await up("") == ["three"]
    assert len(await site.client.list(PERSISTENT_VOLUME_CLAIM, "made")) == 3
    assert "Image single  Removed" in (await folder.type("compose down -v --rmi all")).err
    assert len(await site.client.list(PERSISTENT_VOLUME_CLAIM, "made")) == 0
    assert "single" not in (await folder.type("image ls")).out
    assert json.loads((await folder.type("compose version -f json")).out)["version"].startswith("v5.")


async def test_cp_follows_dockers_rules_in_any_state_and_needs_no_tar(site):
    # The link would lead to the node's /etc if it were resolved outside of the container.
    script = (
        "rm /bin/tar; ln -sfn /etc /link; cat /in/* /data/* /secret > /seen; test -e /end || exec sleep 999"
    )
    site.registry.push("library/filled:latest", [busybox(), layer({"/data/a": "image "})], {})
    app = service(
        script,
        image="filled",
        volumes=["data:/data", "./d/f:/read-only:ro"],
        secrets=[{"source": "s", "target": "/secret"}],
    )
    text = {"services": {"app": app}, "volumes": {"data": {}}, "secrets": {"s": {"environment": "S"}}}
    folder = site.project("copies", json.dumps(text), {"d/f": "file ", ".env": "S=sesame"})
    large = os.urandom(3 << 20)
    (folder.path / "large").write_bytes(large)

    async def cp(arguments, code=0):
        return (await folder.type(f"compose cp {arguments}", code=code)).err

    await folder.type("compose create")
    await cp("d app:/in")
    await cp("d/f app:/data/")
    assert "Read-only" in await cp("large app:/read-only", 1)
    await folder.type("compose start")
    await until(
        lambda: folder.type("compose exec app sh -c 'cat /seen; true'"),
        lambda said: said.out == "file image file sesame",
    )

    await cp("d app:/in")
    await cp("d/. app:/link")
    await cp("large app:large")
    assert (await folder.type("compose exec app cat /in/d/f /etc/f")).out == "file file "
    assert not os.path.exists("/etc/f")
    assert "does not exist" in await cp("large app:/missing/", 1)
    assert "no directory /missing" in await cp("large app:/missing/x", 1)
    assert "cannot be copied onto a file" in await cp("d app:/seen", 1)
    assert "No such file" in await cp("app:/missing .", 1)
    async with folder.start("compose --progress quiet cp app:/in/d -") as process:
        archive, _ = await process.communicate()
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        assert opened.getnames() == ["d", "d/f"]

    await folder.type("compose stop")
    async with folder.start("compose cp - app:/tmp") as process:
        said, _ = await process.communicate(archive)
    assert process.returncode == 0, said
    await cp("d/f app:/end")
    await folder.type("compose up")
    await cp("app:/tmp/d out")
    await cp("app:/data/. out")
    await cp("app:/large out/")
    assert sorted(os.listdir(folder.path / "out")) == ["a", "f", "large"]
    assert (folder.path / "out/large").read_bytes() == large
    await folder.type("compose down -v")
