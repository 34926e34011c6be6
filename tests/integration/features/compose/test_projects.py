"""The Compose projects of `projects/` behave as they do under Docker. They share one cluster with one node."""

import contextlib
import http.client
import json
import socket
import ssl
import subprocess

import pytest
import pytest_asyncio

from tests.integration.features.compose.images import publish
from tests.integration.features.compose.samples import FAILURES, copy_project, get, read, traffic
from tests.integration.features.compose.site import Folder, open_site
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import needs, needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [needs_pod_network, needs("busybox"), pytest.mark.asyncio(loop_scope="module")]

NOTES = "/cgi-bin/notes"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def project(site):
    """Returns a function that copies a project and publishes its images. The test's end removes the project."""
    folders = []

    def prepare(name, *images, folder_name=""):
        for image in images:
            publish(site.registry, image)
        folders.append(Folder(copy_project(name, site.root / (folder_name or name))))
        return folders[-1]

    yield prepare
    for folder in folders:
        await folder.type("compose down -v")


async def output(folder, line):
    return (await folder.type(f"compose {line}")).out.strip()


async def containers(folder):
    rows = map(json.loads, (await output(folder, "ps -a --format json")).splitlines())
    return {row["Service"]: row for row in rows}


async def fetch(folder, service, host):
    """Returns what a service gets from a web server, which may still be starting."""
    return await until(lambda: output(folder, f"exec {service} wget -qO- {host}"), retry_on=AssertionError)


async def assert_is_cut_off(folder, service, host):
    said = await folder.type(f"compose exec {service} timeout 1 wget -qO- {host}", code=143)
    assert said.out == ""


async def until_page(port, path, text):
    await until(lambda: get(port, path, seconds=2), lambda found: found == text, retry_on=FAILURES)


def add_note(number):
    get(8001, f"{NOTES}?{number}")
    return str(number)


async def test_postgresql_keeps_its_rows_through_an_update_and_down(project):
    notes = project("notes", "example/notes", "postgres:17.5", "postgres:17.6")
    assert await output(notes, "up --wait") == "web answers at  http://localhost:8001"
    await until_page(8001, NOTES, "")
    assert await output(notes, "logs --no-log-prefix web") == "connected as notes"
    web = (await containers(notes))["web"]

    async with traffic(add_note) as writes:
        await until(lambda: writes.answers)
        notes.write(".env", "DB_USER=notes\nPOSTGRES_VERSION=17.6\n")
        await notes.type("compose up --wait")
        before = len(writes.answers)
        await until(lambda: len(writes.answers) > before + 1)
    rows = get(8001, NOTES)
    assert set(writes.answers) <= set(rows.split())
    assert await output(notes, "exec db sh -c 'echo $PG_VERSION'") == "17.6"
    assert "two-servers" not in await output(notes, "exec db ls /var/lib/postgresql/data")
    assert "database system was shut down at" in await output(notes, "logs db")
    assert (await containers(notes))["web"]["ID"] == web["ID"]

    await notes.type("compose down")
    await until(lambda: not is_listening("127.0.0.1", 8001))
    await notes.type("compose up -d")
    await until_page(8001, NOTES, rows)

    await notes.type("compose down -v")
    assert await output(notes, "run --rm db ls -A /var/lib/postgresql/data") == ""


def is_listening(host, port):
    with socket.socket() as client:
        client.settimeout(1)
        return client.connect_ex((host, port)) == 0


@needs("nginx")
async def test_nginx_is_a_reverse_proxy_with_dockers_resolver(site, project):
    folder = project("reverse_proxy", "nginx:alpine", "example/whoami", "httpd:2.4")
    await folder.type("compose up -d")
    await until_page(8002, "/api", "api 1")
    await until_page(8002, "/page", "It works!")
    assert "host not found" not in await output(folder, "logs proxy")
    assert not is_listening(site.cluster.address("n1"), 8002)

    folder.write(".env", "API_VERSION=2")
    await folder.type("compose up -d")
    await until_page(8002, "/api", "api 2")
    # nginx still uses the address that it resolved at its start.
    assert get(8002, "/fixed") == "api 2"

    folder.write("nginx.conf", "server { return 200 reloaded; }")
    await folder.type("compose exec proxy nginx -s reload")
    await until_page(8002, "/", "reloaded")
    # Many editors replace the file, which a container sees only after a restart.
    (folder.path / "nginx.conf").unlink()
    folder.write("nginx.conf", "server { return 200 restarted; }")
    await folder.type("compose restart proxy")
    await until_page(8002, "/", "restarted")


@needs("redis-server")
async def test_workers_wait_for_a_migration_and_follow_their_restart_policies(project):
    folder = project("workers", "redis:7")
    folder.write(".env", "MIGRATION=typo")
    assert "unknown command 'typo'" in (await folder.type("compose up -d", code=1)).err
    assert await output(folder, "exec queue redis-cli hlen starts") == "0"

    folder.write(".env", "")
    await folder.type("compose up -d")
    for queue, codes in {"once": "3", "retrying": "3 4 0", "forever": "3 0"}.items():
        await folder.type(f"compose exec queue redis-cli rpush {queue} {codes}")
    await until(
        lambda: output(folder, "exec queue redis-cli hmget starts once retrying forever"),
        lambda starts: starts.split() == ["1", "3", "3"],
    )
    wanted = {
        "queue": "Up",
        "migrate": "Exited (0)",
        "once": "Exited (3)",
        "retrying": "Exited (0)",
        "forever": "Up",
    }
    await until(
        lambda: containers(folder),
        lambda rows: all(rows[name]["Status"].startswith(status) for name, status in wanted.items()),
    )
    assert set((await output(folder, "logs --no-log-prefix once retrying forever")).splitlines()) == {
        "schema 1"
    }

    # As in Compose, `up` runs again whatever has exited.
    await folder.type("compose up -d")
    await until(lambda: output(folder, "logs --no-log-prefix once"), lambda log: log.endswith("schema 2"))
    assert await output(folder, "exec queue redis-cli hget starts forever") == "3"


@contextlib.contextmanager
def other_machine(folder):
    """Runs a web server in a network namespace that is linked to the node's, and yields its address."""
    (folder / "index.html").write_text("outside")
    here = "netns add outside\nlink add lan type veth peer eth0 netns outside\n"
    here += "address add 10.78.0.1/24 dev lan\nlink set lan up\n"
    there = "address add 10.78.0.2/24 dev eth0\nlink set eth0 up\n"
    subprocess.run(["ip", "-batch", "-"], input=here, text=True, check=True)
    subprocess.run(["ip", "-netns", "outside", "-batch", "-"], input=there, text=True, check=True)
    with subprocess.Popen(
        ["ip", "netns", "exec", "outside", "busybox", "httpd", "-f", "-h", folder]
    ) as server:
        try:
            yield "10.78.0.2"
        finally:
            server.kill()
            subprocess.run(["ip", "netns", "delete", "outside"], check=True)


async def test_networks_decide_who_reaches_whom(project, tmp_path):
    folder = project("tiers", "example/whoami")
    await folder.type("compose up -d")
    await until_page(8004, "/", "proxy")
    for name in ("app", "tiers_app", "api.example.test"):
        assert await fetch(folder, "proxy", name) == "app"
    for name in ("db", "database", "primary", "tiers-db-1"):
        assert await fetch(folder, "app", name) == "db"
    assert await fetch(folder, "db", "app") == "app"
    await assert_is_cut_off(folder, "proxy", await output(folder, "exec db hostname -i"))
    await assert_is_cut_off(folder, "db", await output(folder, "exec proxy hostname -i"))
    with other_machine(tmp_path) as address:
        assert await fetch(folder, "app", address) == "outside"
        await assert_is_cut_off(folder, "db", address)
    assert await output(folder, "run --rm app wget -qO- database") == "db"


@pytest.mark.exhaustive
@needs("nginx")
async def test_two_projects_meet_in_an_external_network(project):
    gateway = project("gateway", "nginx:alpine", "example/whoami")
    blog = project("blog")
    await gateway.type("compose up -d")
    await until_page(8005, "/db", "db of gateway")
    with pytest.raises(http.client.HTTPException, match="status 502"):
        get(8005, "/my_blog")
    await blog.type("compose up -d")
    for name in ("my_blog", "web"):
        await until_page(8005, f"/{name}", "blog")
    assert await fetch(gateway, "nginx", "my_blog") == "blog"
    assert await fetch(blog, "web", "nginx/db") == "db of gateway"
    assert await fetch(blog, "web", "db") == "db of blog"

    await blog.type("compose down")
    await until(
        lambda: gateway.type("compose exec nginx sh -c 'wget -qO- my_blog 2>&1; true'"),
        lambda said: "bad address" in said.out,
    )
    assert get(8005, "/db") == "db of gateway"


def ask_by_udp(port):
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(0.5)
        client.connect(("127.0.0.1", port))
        client.send(b"?")
        return client.recv(100).decode()


async def test_services_share_the_network_of_another_service_or_of_the_machine(project):
    folder = project("network_modes", "example/whoami", "python:3-slim")
    await folder.type("compose up -d")
    await until_page(8006, "/", "vpn")
    assert await until(lambda: ask_by_udp(8006), retry_on=OSError) == "downloader"
    assert await until(lambda: ask_by_udp(1900), retry_on=OSError) == "discovery"
    assert await fetch(folder, "downloader", "127.0.0.1") == "vpn"
    assert await fetch(folder, "discovery", "127.0.0.1:8006") == "vpn"
    await folder.type("compose restart downloader")
    assert await until(lambda: ask_by_udp(8006), retry_on=OSError) == "downloader"


@needs("buildah")
async def test_a_build_has_arguments_and_a_target(project):
    folder = project("built")
    await folder.type("compose up -d")
    await until_page(8007, "/", "My site: first")
    folder.write("site/page.txt", "second")
    folder.write(".env", "TITLE=New site")
    await folder.type("compose up -d --build")
    await until_page(8007, "/", "New site: second")
    assert (
        await output(folder, "exec worker sh -c 'id -un; cat /www/index.html'") == "nginx\nNew site: second"
    )


@needs("nginx", "redis-server")
async def test_volumes_start_with_the_images_files_and_outlast_an_update(project):
    folder = project("gallery", "example/gallery:1", "example/gallery:2", "nginx:alpine", "redis:7")
    await folder.type("compose up -d")
    await until_page(8008, "/", "gallery 1")
    await folder.type("compose exec app sh -c 'id -un > public/uploads/photo; touch public/new'")
    assert get(8008, "/uploads/photo") == "node\n"
    said = await folder.type("compose exec web touch /usr/share/nginx/html/x", code=1)
    assert "Read-only file system" in said.err
    await until(lambda: output(folder, "exec cache redis-cli set visits 7"), retry_on=AssertionError)

    folder.write(".env", "VERSION=2")
    await folder.type("compose up -d")
    # As in Docker, a volume that has files keeps them.
    assert (get(8008), get(8008, "/uploads/photo")) == ("gallery 1", "node\n")
    visits = await until(lambda: output(folder, "exec cache redis-cli get visits"), retry_on=AssertionError)
    assert visits == "7"
    assert (await output(folder, "exec cache redis-cli config get maxmemory")).split()[1] == str(200 << 20)


@needs("nginx", "haproxy")
async def test_a_host_name_answers_over_https_throughout_a_rolling_update(project):
    folder = project("website", "nginx:alpine")
    assert "web answers at  https://www.home.arpa" in await output(folder, "up --wait")
    trust = ssl.create_default_context(cadata=(await folder.type("certificate root")).out)

    def visit(_number):
        connection = http.client.HTTPConnection("www.home.arpa", 443)
        plain = socket.create_connection(("127.0.0.1", 443), DEADLINE_SECONDS)
        connection.sock = trust.wrap_socket(plain, server_hostname="www.home.arpa")
        return read(connection)

    def replicas_of(version):
        return {answer for answer in visits.answers if answer.startswith(version)}

    async with traffic(visit) as visits:
        await until(lambda: len(replicas_of("1")) == 2 or visits.failures)
        folder.write(".env", "VERSION=2")
        await folder.type("compose up --wait")
        await until(lambda: len(replicas_of("2")) == 2 or visits.failures)
    assert visits.failures == []
    await until(lambda: output(folder, "ps -q"), lambda names: len(names.split()) == 2)


@needs("nginx")
async def test_a_project_of_many_files_gets_its_limits_and_devices(project):
    folder = project("sensors", "example/whoami", "example/cron", "nginx:alpine")
    await folder.type("compose up -d")
    assert set(await containers(folder)) == {"reader", "status"}
    await until_page(8010, "/", "the reader")
    assert await fetch(folder, "reader", "status") == "all is well"
    facts = {
        "echo $LOG_LEVEL": "debug",
        "cat /settings": "interval = 5",
        "head -c 3 /dev/ttyUSB0 | wc -c": "3",
        "ulimit -Sn; ulimit -Hn": "500\n600",
        "stat -fc %T /tmp; head -c 3000000 /dev/zero 2>/dev/null >/tmp/big; du -m /tmp/big": "tmpfs\n2\t/tmp/big",
        "touch /x 2>&1": "touch: /x: Read-only file system",
        "grep -e CapBnd -e NoNewPrivs /proc/1/status | cut -f2": "0000000000000000\n1",
        # The first file is that of cgroup v2, and the second that of v1.
        "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes": str(64 << 20),
        "cd /sys/fs/cgroup; cat pids.max pids/pids.max": "50",
        "cd /sys/fs/cgroup; cut -c1-6 cpu.max cpu/cpu.cfs_quota_us": "50000",
    }
    assert {script: await output(folder, f"exec reader sh -c '{script}; true'") for script in facts} == facts

    await folder.type("compose --profile maintenance up -d")
    await until(lambda: output(folder, "logs backup"), lambda log: "is backed up" in log)


@pytest.mark.exhaustive
@needs("kubectl", "nginx")
async def test_printed_manifests_run_with_kubectl(site, project, tmp_path):
    folder = project("reverse_proxy", "nginx:alpine", "example/whoami", "httpd:2.4", folder_name="kubectl")
    kubectl = await Kubectl.of_new_user(site.client, site.cluster.server, tmp_path)
    await kubectl.good("apply -f -", await output(folder, "manifests"))
    await until_page(8002, "/api", "api 1")
    await until_page(8002, "/page", "It works!")


@pytest.mark.exhaustive
@needs("kubectl")
async def test_printed_manifests_have_secrets_and_claims_and_apply_twice(site, project, tmp_path):
    folder = project("notes", "example/notes", "postgres:17.5", folder_name="printed")
    folder.write(".env", "DB_USER=notes\nPOSTGRES_VERSION=17.5\nWEB_PORT=8012\n")
    kubectl = await Kubectl.of_new_user(site.client, site.cluster.server, tmp_path)
    said = await kubectl.run("apply -f -", await output(folder, "manifests"))
    assert (said.code, said.err) == (0, "")
    await kubectl.good(f"rollout status -n printed deployment/web --timeout={DEADLINE_SECONDS}s")
    await until_page(8012, NOTES, "")
    get(8012, f"{NOTES}?12")
    assert get(8012, NOTES) == "12"

    before = await output(folder, "ps -q")
    await kubectl.good("apply -f -", await output(folder, "manifests"))
    assert await kubectl.good("get -n printed deploy/web sts/db -o jsonpath={..metadata.generation}") == "1 1"
    assert await output(folder, "ps -q") == before
