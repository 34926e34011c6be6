"""Every subcommand of `orchestra compose`, and a Compose file given to -f, on one cluster."""

import json
import os
import pty
import signal
import socket
import subprocess
import urllib.request

import pytest
import pytest_asyncio

from orchestra.objects.kinds import CONFIG_MAP, PERSISTENT_VOLUME_CLAIM, POD
from tests.images import busybox, layer
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "buildah", "busybox"), pytest.mark.asyncio(loop_scope="module")]

SHOP = """
services:
  db:
    image: busybox
    init: true
    restart: always
    command: sh -c 'echo started >> /data/starts; echo db is up; exec httpd -f -p 5432 -h /data'
    volumes: ["data:/data"]
    healthcheck: {test: wget -qO- localhost:5432/starts, interval: 200ms, retries: 100}
  web:
    image: busybox
    init: true
    command: sh -c 'wget -qO- db:5432/starts; exec httpd -f -p 80 -h /site'
    environment: {MODE: plain}
    ports: ["8080:80"]
    volumes: ["./site:/site:ro"]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


def service(script, **keys):
    return {"image": "busybox", "init": True, "command": ["sh", "-c", script], **keys}


def services(**by_name):
    return json.dumps({"services": by_name}, indent=1)


async def rows(folder, flags=""):
    return [
        json.loads(line) for line in (await folder.type(f"compose ps --format json {flags}")).out.splitlines()
    ]


def tag_built_image(name):
    built = subprocess.check_output(["buildah", "images", "--format={{.Name}}:{{.Tag}}"], text=True).split()
    subprocess.run(
        ["buildah", "tag", next(each for each in built if "orchestra-push" in each), name], check=True
    )


def fetch(url):
    with urllib.request.urlopen(url, timeout=2) as response:
        return response.read()


async def read_until(process, text):
    said = ""
    while text not in said:
        line = (await process.stdout.readline()).decode()
        assert line, said
        said += line
    return said


async def test_the_life_of_a_project(site):
    shop = site.project("shop", SHOP, {"site/index.html": "welcome"})
    said = await shop.type("compose up -d")
    assert said.out == "web answers at  http://localhost:8080\n"
    assert "Container db-1  Healthy" in said.err
    # `up -d` waits only until the container runs, and not until its server listens.
    assert await until(lambda: fetch("http://127.0.0.1:8080"), retry_on=OSError) == b"welcome"
    db, web = await rows(shop)
    assert (db["Health"], web["State"], web["Ports"]) == ("healthy", "running", "0.0.0.0:8080->80/tcp")
    assert "(healthy)" in (await shop.type("compose ps db")).out
    assert "running(2)" in (await shop.type("compose ls")).out
    assert (await shop.type("compose logs")).out == "db-1   | db is up\nweb-1  | started\n"

    assert "Updated" not in (await shop.type("compose up -d")).err
    assert (await shop.type("compose ps -q")).out.split() == [db["ID"], web["ID"]]
    script = "'id -un; pwd; echo $MODE $HOME; exit 3'"
    assert (await shop.type(f"compose exec web sh -c {script}", code=3)).out == "root\n/\nplain /root\n"
    said = await shop.type(f"compose exec -u redis -w /site -e MODE=x web sh -c {script}", code=3)
    assert said.out == "redis\n/site\nx /data\n"
    assert 'no user "nobody"' in (await shop.type("compose exec -u nobody web id", code=126)).err
    said = await shop.type(
        "compose run --rm -e MODE=once web sh -c 'echo $MODE; wget -qO- db:5432/starts; exit 4'", code=4
    )
    assert said.out == "once\nstarted\n"
    assert len(await rows(shop, "-a")) == 2

    await shop.type("compose restart db")
    await until(
        lambda: shop.type("compose logs --no-log-prefix db"), lambda said: said.out == "db is up\ndb is up\n"
    )
    await shop.type("compose stop")
    assert await rows(shop) == []
    assert [(row["ID"], row["State"]) for row in await rows(shop, "-a")] == [
        (db["ID"], "exited"),
        (web["ID"], "exited"),
    ]
    assert "is not running" in (await shop.type("compose exec web id", code=1)).err
    await shop.type("compose start --wait")
    assert "Kept the volumes: " in (await shop.type("compose down")).err
    assert await rows(shop, "-a") == []

    said = await shop.type("apply -f . --wait")
    assert "statefulset.apps/db created" in said.out
    assert (await shop.type("compose exec db wc -l /data/starts")).out.split()[0] == "4"
    assert (await shop.type("diff -f compose.yaml")).out == ""
    shop.write("more.yaml", "services: {web: {environment: {MODE: fancy}}}")
    lines = (await shop.type("diff -f compose.yaml -f more.yaml", code=1)).out.splitlines()
    added = [line.lstrip("+ ") for line in lines if line.startswith("+ ") and "config-hash" not in line]
    assert added == ["1-moreyaml: '***'", "index.json: '*** (after)'", "value: fancy"]
    assert "deleted" in (await shop.type("delete -f compose.yaml")).out
    assert len(await site.client.list(PERSISTENT_VOLUME_CLAIM, "shop")) == 1
    await shop.type("compose -p shop down -v")
    assert len(await site.client.list(PERSISTENT_VOLUME_CLAIM, "shop")) == 0


async def test_pull_and_up_update_a_tag_and_keep_the_images_volume(site):
    def publish(version):
        config = {
            "Cmd": ["sh", "-c", "cat /version >> /state/log; exec sleep 999"],
            "Volumes": {"/state": {}},
        }
        site.registry.push("library/app:latest", [busybox(), layer({"/version": f"{version}\n"})], config)

    publish(1)
    app = site.project("latest", services(app={"image": "app", "init": True, "restart": "always"}))
    assert "created (server dry run)" in (await app.type("apply -f compose.yaml --dry-run=server")).out
    await app.type("compose up -d")
    await app.type("compose pull")
    assert "Updated" not in (await app.type("compose up -d")).err
    publish(2)
    assert "updates app" in (await app.type("compose pull")).err
    assert "Service app  Updated" in (await app.type("compose up -d")).err
    assert "Updated" not in (await app.type("compose up -d")).err
    assert (await app.type("compose exec app cat /state/log")).out == "1\n2\n"
    assert not [
        each for each in await site.client.list(CONFIG_MAP, "latest") if "pulled" in each.metadata.name
    ]

    # A wrong tag leaves the running version alone.
    app.write("compose.yaml", services(app={"image": "app:typo"}))
    assert (
        "compose.yaml:4: services.app.image: cannot pull app:typo"
        in (await app.type("compose up -d", code=1)).err
    )
    assert [row["State"] for row in await rows(app)] == ["running"]
    await app.type("compose down -v")


@pytest.mark.exhaustive
async def test_an_earlier_pull_does_not_undo_a_later_one(site):
    def publish(version):
        site.registry.push("library/moving:latest", [busybox(), layer({"/version": version})], {})

    publish("1")
    folder = site.project("moving", services(app=service("sleep 999", image="moving", restart="always")))
    await folder.type("compose up -d")
    await folder.type("compose pull")
    publish("2")
    await folder.type("compose up -d --pull always app")
    await folder.type("compose up -d")
    assert (await folder.type("compose exec app cat /version")).out == "2"
    await folder.type("compose down")


async def test_up_fails_with_the_cause(site, monkeypatch):
    for name in ("_CRASH_SECONDS", "_UNSCHEDULABLE_SECONDS", "_PORT_SECONDS"):
        monkeypatch.setattr(f"orchestra.features.compose.commands.startup.{name}", 0.0)
    sick = {"test": "echo no tables; false", "interval": "100ms", "retries": 1}
    cases = {
        "exits": (services(a=service("echo bad password; exit 7")), "Exited (7)\n  a-1 | bad password"),
        "loops": (
            services(a=service("echo again; exit 1", restart="always")),
            "again and again\n  a-1 | again",
        ),
        "sick": (
            services(
                a=service("sleep 999", healthcheck=sick),
                b=service("true", depends_on={"a": {"condition": "service_healthy"}}),
            ),
            "error: Container a-1: Unhealthy: no tables",
        ),
        "huge": (services(a=service("true", mem_reservation="9000g")), "Insufficient memory"),
        "taken": (services(a=service("sleep 999", ports=["8099:80"])), "error: Ports of a: "),
    }
    with socket.create_server(("", 8099)):
        for name, (text, cause) in cases.items():
            folder = site.project(name, text)
            assert cause in (await folder.type("compose up -d", code=1)).err
            await folder.type("compose down")


async def test_selection_scale_and_orphans(site):
    idle = service("sleep 999", restart="always")
    crowd = site.project(
        "crowd", services(a=idle, b={**idle, "depends_on": ["a"]}, c={**idle, "profiles": ["more"]})
    )
    await crowd.type("compose up -d --no-deps --scale b=2 b")
    assert [row["Service"] for row in await rows(crowd)] == ["b", "b"]
    second = (await rows(crowd))[1]["Name"]
    assert (await crowd.type("compose exec --index 2 b hostname")).out == f"{second}\n"
    crowd.write("compose.yaml", services(c={**idle, "profiles": ["more"]}))
    assert "--remove-orphans" in (await crowd.type("compose up -d c")).err
    (before,) = await rows(crowd, "c")
    await crowd.type("compose --profile more up -d --remove-orphans --force-recreate")
    (after,) = await rows(crowd)
    assert (after["Service"], after["ID"] == before["ID"]) == ("c", False)
    assert "no such service: d" in (await crowd.type("compose logs d", code=1)).err
    await crowd.type("compose --profile more down")


async def test_start_keeps_the_order_of_dependencies(site):
    ready = {"test": "test -e /tmp/ready", "interval": "100ms", "retries": 1000}
    text = services(
        db=service("sleep 999", restart="always", volumes=["/data"], healthcheck=ready),
        web=service("sleep 999", restart="always", depends_on={"db": {"condition": "service_healthy"}}),
    )
    folder = site.project("ordered", text)
    await folder.type("apply -f compose.yaml")
    await folder.type("compose stop")
    assert "Container web-1: Waiting for" in (await folder.type("compose start --wait-timeout 1", code=1)).err
    await folder.type("compose down -v")


@pytest.mark.exhaustive
async def test_start_does_not_skip_a_dependency_that_has_failed(site):
    migrated = {"migrate": {"condition": "service_completed_successfully"}}
    text = services(migrate=service("exit 3"), web=service("sleep 999", depends_on=migrated))
    folder = site.project("unmigrated", text)
    await folder.type("compose up -d", code=1)
    assert "migrate-1: Exited (3)" in (await folder.type("compose start web", code=1)).err
    await folder.type("compose down")


@pytest.mark.exhaustive
@pytest.mark.parametrize(("verb", "restart"), [("stop", "always"), ("down", "no")])
async def test_a_timeout_may_exceed_the_grace_period(site, verb, restart):
    script = "echo started >> /data/log; trap 'sleep 3; echo saved >> /data/log; exit' TERM; sleep 999 & wait"
    db = service(script, restart=restart, stop_grace_period="1s", volumes=["./data:/data"])
    folder = site.project(f"slow-{verb}", services(db=db), {"data/log": ""})
    await folder.type("compose up -d")
    await folder.type(f"compose {verb} --timeout 30")
    assert (folder.path / "data/log").read_text() == "started\nsaved\n"
    await folder.type("compose down")


@pytest.mark.parametrize("restart", ["always", pytest.param("no", marks=pytest.mark.exhaustive)])
async def test_up_gives_a_replaced_container_its_timeout(site, restart):
    script = "cat /data/log; trap 'sleep 1.5; echo saved >>/data/log; exit' TERM; echo up; sleep 999 & wait"
    keys = {"restart": restart, "stop_grace_period": "0s", "volumes": ["/data"], "environment": ["A=${A}"]}
    folder = site.project(
        f"timed-{restart}", services(db=service(script, **keys), other=service("sleep 999"))
    )
    for value, line in (("1", "up"), ("2", "saved")):
        (folder.path / ".env").write_text(f"A={value}")
        assert "other  Stopped" not in (await folder.type("compose up -d -t 30")).err
        await until(lambda: folder.type("compose logs db"), lambda said, line=line: line in said.out)
    await folder.type("compose down -v -t 0")


async def test_an_interrupted_service_that_runs_once_is_not_lost_from_view(site):
    folder = site.project("once", services(slow=service("echo begun; exec sleep 999", restart="no")))
    await folder.type("compose up -d")
    await until(lambda: folder.type("compose logs slow"), lambda said: "begun" in said.out)
    await folder.type("delete pods --all -n once")
    (row,) = await until(lambda: rows(folder, "-a"), lambda found: "Interrupted" in str(found))
    assert (row["Service"], row["State"]) == ("slow", "exited")
    await until(lambda: folder.type("compose logs slow"), lambda said: "slow-1  | begun" in said.out)
    await folder.type("compose up -d slow")
    assert [row["State"] for row in await rows(folder, "-a")] == ["running"]
    await folder.type("compose down -t 0")


async def test_an_attached_up_ends_with_the_tests(site):
    done = {"setup": {"condition": "service_completed_successfully"}}
    text = services(
        setup=service("echo prepared"),
        server=service("sleep 999", restart="always"),
        tests=service("echo 2 failed; exit 5", depends_on=done),
    )
    folder = site.project("ci", text)
    said = await folder.type("compose up --exit-code-from tests", code=5)
    lines = [line for line in said.out.splitlines() if not line.startswith("server")]
    assert sorted(lines) == [
        "setup-1   | prepared", "setup-1 exited with code 0", "tests-1   | 2 failed", "tests-1 exited with code 5",
    ]  # fmt: skip
    assert await rows(folder) == []
    assert (await folder.type("compose up setup")).out == "setup-1  | prepared\nsetup-1 exited with code 0\n"
    await folder.type("compose down")


async def test_an_attached_up_leaves_out_a_service_with_attach_false(site):
    text = services(loud=service("echo shown"), silent=service("echo hidden", attach=False))
    folder = site.project("unattached", text)
    said = (await folder.type("compose up")).out
    assert ("shown" in said, "hidden" in said) == (True, False)
    await until(lambda: folder.type("compose logs silent"), lambda said: "hidden" in said.out)
    await folder.type("compose down")


async def test_an_attached_up_loses_no_line_of_a_log_that_is_rotated(site):
    # These 70 MB exceed the five files of 10 MiB that a node keeps.
    folder = site.project("flood", services(app=service("yes $(printf %0999d 1) | head -n 70000")))
    async with folder.start("compose up") as up:
        # The pipe is read only after the container has ended.
        await until(
            lambda: site.client.list(POD, "flood"),
            lambda pods: [each.status.phase for each in pods.items] == ["Succeeded"],
        )
        assert (await up.stdout.read()).count(b"00001\n") == 70000
    await folder.type("compose down")


async def test_ctrl_c_stops_and_a_terminal_reaches_the_container(site):
    script = "trap 'echo goodbye; exit' TERM; echo hello; while true; do sleep 0.1; done"
    folder = site.project("attached", services(app=service(script, restart="always")))
    async with folder.start("compose up") as up:
        await read_until(up, "app-1  | hello")
        await until(
            lambda: site.client.list(POD, "attached"), lambda pods: pods.items[0].status.phase == "Running"
        )
        outer, inner = pty.openpty()
        async with folder.start("compose exec app tty", stdin=inner, stdout=inner) as command:
            assert await command.wait() == 0
        assert b"/dev/pts/" in os.read(outer, 1000)
        os.close(outer)
        os.close(inner)
        await folder.type("compose restart")
        assert await read_until(up, "hello") != ""
        up.send_signal(signal.SIGINT)
        said = (await up.stdout.read()).decode()
        assert await up.wait() == 130, said
    assert (said.count("goodbye"), said.count("hello")) == (1, 0)
    assert [row["Status"][:10] for row in await rows(folder, "-a")] == ["Exited (0)"]
    await folder.type("compose down")


def project_to_build(site, name):
    dockerfile = """
        FROM scratch AS base
        ADD root.tar /
        FROM base AS wanted
        ARG WORD
        RUN --mount=type=secret,id=key echo $WORD $(cat /run/secrets/key) > /built
        HEALTHCHECK --interval=1s CMD true
        CMD ["sleep", "999"]
        FROM base
    """
    build = {
        "context": "app",
        "dockerfile": "../Buildfile",
        "target": "wanted",
        "args": ["WORD"],
        "secrets": ["key"],
        "sbom": True,
    }
    text = json.dumps(
        {"services": {"app": {"build": build, "init": True}}, "secrets": {"key": {"environment": "KEY"}}}
    )
    folder = site.project(
        name, text, {"Buildfile": dockerfile, ".env": "WORD=first\nKEY=sesame\n", "app/note": ""}
    )
    (folder.path / "app/root.tar").write_bytes(busybox())
    return folder


async def test_a_build_gets_its_settings_and_keeps_its_health_check(site):
    folder = project_to_build(site, "built")
    said = await folder.type("compose up --wait --quiet-build")
    assert "build.sbom: is not applied" in said.err
    assert "Container app-1  Healthy" in said.err
    assert (await folder.type("compose exec app cat /built")).out == "first sesame\n"
    await folder.type("compose down")


@pytest.mark.exhaustive
async def test_up_runs_a_new_build_and_an_image_of_this_machine(site):
    folder = project_to_build(site, "rebuilt")
    await folder.type("compose up -d --quiet-build")
    await folder.type("compose build -q --build-arg WORD=second")
    assert "Building" not in (await folder.type("compose up -d")).err
    assert (await folder.type("compose exec app cat /built")).out == "second sesame\n"

    tag_built_image("homemade:1")
    folder.write("compose.yaml", services(app={"image": "homemade:1", "init": True}))
    assert "cannot pull" in (await folder.type("compose up -d --pull always", code=1)).err
    assert "Copied from buildah" in (await folder.type("compose up -d")).err
    await folder.type("compose down")


async def test_standard_input_and_printed_manifests(site):
    folder = site.project("printed", services(once=service("echo from manifests")))
    await folder.type("compose manifests -o manifests.yaml")
    await folder.type("apply -f manifests.yaml")
    assert (await folder.type("compose logs -f")).out.startswith("once-1  | from manifests\n")
    assert "name one with -f" in (await folder.type("apply -f .", code=2)).err
    assert "is a Compose file" in (await folder.type("get -f compose.yaml", code=2)).err
    async with folder.start("delete -f -") as process:
        said, _ = await process.communicate((folder.path / "compose.yaml").read_bytes())
    assert b'service "once" deleted' in said
    assert not await rows(folder, "-a")
