"""The real Traefik and Docker's own client work through the socket that a Compose service mounts."""

import asyncio
import contextlib
import http.client
import json
import os
import selectors
import shutil
import socket
from pathlib import Path
from urllib.parse import quote

import pytest
import pytest_asyncio

from orchestra.objects.kinds import POD
from orchestra_agent.features.compose.docker_socket.connections import CONNECTIONS_MAX
from scripts.installer.programs import TOOLS
from tests.docker_engine import docker_engine, needs_docker
from tests.images import busybox, layer, with_libraries
from tests.integration.clusters import PATIENT
from tests.integration.features.compose.samples import FAILURES
from tests.integration.features.compose.site import open_site
from tests.integration.local_user import User
from tests.needs import needs, needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [
    needs_pod_network,
    needs("busybox", "traefik", "docker-files"),
    pytest.mark.asyncio(loop_scope="module"),
]

PASSWORD = "planted-7f3a9c"
# Kubernetes does not allow this key.
LONG_KEY = f"traefik.http.middlewares.{'brand' * 10}.headers.customresponseheaders.X-Brand"
EDGE = """
services:
  traefik:
    image: traefik
    restart: always
    command: [--providers.docker, --providers.docker.exposedbydefault=false, --providers.docker.network=proxy,
              --providers.providersthrottleduration=10ms, "--entrypoints.web.address=:80"]
    ports: ["8031:80"]
    networks: [proxy]
    stop_grace_period: 1s
    volumes: [/var/run/docker.sock:/var/run/docker.sock:ro]
  client:
    image: docker
    restart: always
    user: "1000"
    use_api_socket: true
networks:
  proxy: {name: proxy}
"""
SHOP = f"""
services:
  web:
    image: web
    restart: always
    command: [sh, /serve, "${{PAGE:-first}}", --password={PASSWORD}]
    environment: {{PLAIN: {PASSWORD}, DB_PASSWORD: {PASSWORD}}}
    healthcheck: {{test: "echo {PASSWORD}", interval: 1s}}
    networks: [default, proxy]
    volumes: ["./{PASSWORD}:/data:ro"]
    labels:
      traefik.enable: "true"
      traefik.http.routers.shop.rule: Host(`${{HOST_NAME}}`)
      {LONG_KEY}: a b
  db:
    image: busybox
    container_name: database
    init: true
    command: [sleep, 1d]
    ports: ["127.0.0.1:8032:5432"]
    healthcheck: {{test: "echo {PASSWORD}; false", interval: 1s, retries: 1}}
networks:
  proxy: {{name: proxy, external: true}}
"""
_DOCKER = TOOLS / "docker-files/usr/bin/docker"
_SERVE = """trap exit TERM
echo -n "$1" >/tmp/index.html
echo serving; sleep 0.1; echo careful >&2
httpd -f -p 8080 -h /tmp & wait
"""
_WEB = {
    "ExposedPorts": {"8080/tcp": {}},
    "Labels": {"vendor": "example"},
    "Env": [f"KEY={PASSWORD}", "PATH=/bin"],
}


def publish_images(registry):
    files = with_libraries(_DOCKER)
    files["/bin/docker"] = files.pop(str(_DOCKER))
    client = [busybox(), layer(files)]
    registry.push("library/docker:latest", client, {"Cmd": ["sh", "-c", "trap exit TERM; sleep 1d & wait"]})
    # Traefik needs the client's dynamic loader.
    traefik = layer({"/traefik": Path(shutil.which("traefik"))})
    registry.push("library/traefik:latest", [*client, traefik], {"Entrypoint": ["/traefik"]})
    registry.push("library/web:latest", [busybox(), layer({"/serve": _SERVE})], _WEB)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        publish_images(opened.registry)
        yield opened


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def edge(site):
    folder = site.project("edge", EDGE)
    said = await folder.type("compose up -d")
    assert "warning" not in said.err.lower()
    return folder


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shop(site, edge):
    folder = site.project("shop", SHOP, {f"{PASSWORD}/file": PASSWORD, ".env": "HOST_NAME=shop.test"})
    said = await folder.type("compose up -d")
    assert "warning" not in said.err.lower()
    await until_routed("shop.test", "first")
    return folder


def routed(host, seconds=DEADLINE_SECONDS):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 8031, timeout=seconds)) as connection:
        connection.request("GET", "/", headers={"Host": host})
        return connection.getresponse().read().decode()


async def until_routed(host, text):
    await until(lambda: asyncio.to_thread(routed, host, 2), lambda found: found == text, retry_on=FAILURES)


class Api:
    """A client of the socket at a path."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def connect(self):
        client = socket.socket(socket.AF_UNIX)
        # The whole path is too long for a socket's address.
        folder = os.open(self._path.parent, os.O_PATH)
        try:
            client.connect(f"/proc/self/fd/{folder}/{self._path.name}")
        finally:
            os.close(folder)
        client.settimeout(DEADLINE_SECONDS)
        return client

    def open(self, target, method="GET"):
        connection = http.client.HTTPConnection("docker")
        connection.sock = self.connect()
        connection.request(method, target, headers={"Connection": "close"})
        return connection.getresponse()

    def text(self, target, status=200, method="GET"):
        with self.open(target, method) as response:
            body = response.read().decode(errors="replace")
        assert response.status == status, body
        return body

    def json(self, target, status=200, method="GET"):
        return json.loads(self.text(target, status, method))

    def names(self):
        return sorted(each["Names"][0] for each in self.json("/containers/json?all=1"))


def socket_of(site, namespace, service):
    (path,) = site.cluster.data_dir.glob(f"n1/pods/{namespace}_{service}-*/volumes/docker-socket/docker.sock")
    return Api(path)


async def docker(edge, line, code=0):
    return await edge.type(f"compose exec -T client docker {line}", code=code)


async def pod_uids(site, namespace):
    return {pod.metadata.uid for pod in (await site.client.list(POD, namespace)).items}


async def test_dockers_client_lists_containers_and_reads_logs(site, edge, shop):
    async def table():
        said = await docker(edge, "ps --format '{{.Names}};{{.Image}};{{.Status}};{{.Ports}};{{.Networks}}'")
        return {line.split(";")[0]: line.split(";")[1:] for line in said.out.splitlines()}

    rows = await until(table, lambda rows: rows["database"][1].endswith("(unhealthy)"))
    assert rows.keys() == {"edge-traefik-1", "edge-client-1", "shop-web-1", "database"}
    assert rows["database"][2] == "127.0.0.1:8032->5432/tcp"
    image, status, ports, networks = rows["shop-web-1"]
    assert (image, ports, set(networks.split(","))) == ("web", "8080/tcp", {"proxy", "shop_default"})
    assert status.startswith("Up ")
    assert status.endswith("(healthy)")
    assert await docker(edge, "logs shop-web-1") == ("serving\n", "careful\n")
    assert await docker(edge, "logs --tail 1 shop-web-1") == ("", "careful\n")
    labels = json.loads((await docker(edge, "inspect --format '{{json .Config.Labels}}' shop-web-1")).out)
    assert (
        labels.items() >= {LONG_KEY: "a b", "vendor": "example", "com.docker.compose.service": "web"}.items()
    )
    own = await edge.type("compose exec -T client sh -c 'docker inspect --format {{.Name}} $(hostname)'")
    assert own.out == "/edge-client-1\n"
    assert "only for reading" in (await docker(edge, "rm --force database", code=1)).err

    stats = socket_of(site, "edge", "client").json("/containers/shop-web-1/stats?stream=false")
    assert stats["cpu_stats"]["system_cpu_usage"] > stats["precpu_stats"]["system_cpu_usage"]
    assert 0 < stats["memory_stats"]["usage"] < stats["memory_stats"]["limit"]
    assert stats["networks"]["eth0"]["rx_bytes"] > 0


async def test_a_planted_password_is_in_no_answer(site, shop):
    api = socket_of(site, "edge", "client")
    await until(lambda: api.json("/containers/database/json")["State"]["Health"]["Status"] == "unhealthy")
    targets = ["/info", "/version", "/containers/json?all=1", "/networks/proxy"]
    targets += [
        "/networks",
        "/images/json",
        "/images/web/json",
        "/containers/database/stats?stream=0&one-shot=1",
    ]
    for name in ("shop-web-1", "database"):
        targets += [f"/containers/{name}/json", f"/containers/{name}/logs?stdout=1&stderr=1"]
        for refused in ("archive?path=/data", "export", "top", "changes", "attach/ws"):
            assert "not available" in api.json(f"/containers/{name}/{refused}", 403)["message"]
    for target in targets:
        assert PASSWORD not in api.text(target), target
    with api.open("/events?filters=" + quote('{"container":["database"],"event":["die","start"]}')) as events:
        for command, action in (("stop", "die"), ("start", "start")):
            await shop.type(f"compose {command} db")
            event = events.readline().decode()
            assert json.loads(event)["Action"] == action
            assert PASSWORD not in event


async def test_a_container_that_opens_too_much_affects_only_itself(site, shop):
    api = socket_of(site, "edge", "client")
    assert "bytes of headers" in api.json("/" + "a" * 40_000, 431)["message"]
    with contextlib.ExitStack() as stack:
        clients = stack.enter_context(selectors.DefaultSelector())
        for _ in range(CONNECTIONS_MAX + 1):
            clients.register(stack.enter_context(api.connect()), selectors.EVENT_READ)
        (refused, _), *_ = clients.select(DEADLINE_SECONDS)
        assert refused.fileobj.recv(12) == b"HTTP/1.1 429"
        assert socket_of(site, "edge", "traefik").text("/_ping") == "OK"
    await until(lambda: api.text("/_ping"), retry_on=(AssertionError, *FAILURES))


async def test_a_limited_user_sees_one_namespace_and_only_while_allowed(site, edge, shop, monkeypatch):
    team = site.project(
        "team", "services: {viewer: {image: docker, restart: always, volumes: ['/run/docker.sock:/s']}}"
    )
    team.write("ann.yaml", (await team.type("user create ann")).out)
    await team.type("create namespace team")
    await team.type("create rolebinding ann -n team --clusterrole edit --user ann")
    with monkeypatch.context() as patch:
        patch.setenv("ORCHESTRA_CONFIG", str(team.path / "ann.yaml"))
        await team.type("compose up -d")
    api = socket_of(site, "team", "viewer")
    assert api.names() == ["/team-viewer-1"]
    assert [each["Name"] for each in api.json("/networks")] == ["team_default"]
    database = socket_of(site, "edge", "client").json("/containers/database/json")["Id"]
    for target in ("json", "logs?stdout=1", "stats"):
        api.json(f"/containers/{database}/{target}", 404)

    # An administrator's `up` neither replaces the pod, nor gives it more.
    uids = await pod_uids(site, "team")
    await team.type("compose up -d")
    assert await pod_uids(site, "team") == uids
    assert api.names() == ["/team-viewer-1"]

    await team.type("create role pods -n shop --verb list --resource pods")
    await team.type("create rolebinding pods -n shop --role pods --user ann")
    # A label of shop's `web` has a variable, so it takes the right to read Secrets.
    assert "/shop-web-1" not in await until(api.names, lambda names: "/database" in names)
    assert "may not read logs" in api.json("/containers/database/logs?stdout=1", 403)["message"]
    await team.type("create rolebinding view -n shop --clusterrole view --user ann")
    with api.open("/containers/database/logs?stdout=1&follow=1") as log, api.open("/events") as events:
        assert log.status == 200
        await team.type("delete rolebinding -n shop view pods")
        with pytest.raises(http.client.IncompleteRead):
            log.read()
        await until(api.names, lambda names: names == ["/team-viewer-1"])
        await team.type("user revoke ann")
        assert json.loads(events.read().splitlines()[-1])["Action"] == "destroy"
    assert '"ann", who has deployed it, no longer has access' in api.json("/containers/json", 403)["message"]
    await team.type("compose down")


async def test_traefik_follows_an_update_after_restarts_of_agent_and_master(site, edge, shop):
    cluster = site.cluster
    uids = await pod_uids(site, "edge")
    await edge.type("compose up -d")
    api = socket_of(site, "edge", "client")
    names = api.names()
    master = cluster.master
    agent = cluster.agents["n1"]

    cluster.kill(master)
    assert api.names() == names
    cluster.kill(agent)
    await cluster.restart(agent)
    # An empty list would make Traefik drop its routes.
    assert "not known" in (await asyncio.to_thread(api.json, "/containers/json", 503))["message"]
    assert routed("shop.test") == "first"

    await cluster.restart(master)
    await until(lambda: asyncio.to_thread(api.names), lambda found: found == names, retry_on=AssertionError)
    assert "shop-web-1" in (await docker(edge, "ps")).out
    try:
        shop.write(".env", "PAGE=second\nHOST_NAME=store.test\n")
        await shop.type("compose up -d")
        await until_routed("store.test", "second")
        assert routed("shop.test") == "404 page not found\n"
        assert await pod_uids(site, "edge") == uids
    finally:
        shop.write(".env", "HOST_NAME=shop.test")
        await shop.type("compose up -d")
        await until_routed("shop.test", "first")


@pytest.mark.exhaustive
async def test_the_socket_works_after_a_reboot(site, edge, shop):
    agent = site.cluster.agents["n1"]
    site.cluster.kill_machine(agent)
    await site.cluster.restart(agent)
    await until_routed("shop.test", "first")
    await until(lambda: docker(edge, "ps"), lambda said: "database" in said.out, retry_on=AssertionError)


@pytest.mark.exhaustive
@needs("newuidmap", "slirp4netns")
async def test_the_socket_works_on_the_node_of_an_ordinary_user(site, tmp_path):
    (tmp_path / "compose.yaml").write_text(
        "name: home\nservices: {client: {image: docker, user: '1000', use_api_socket: true}}"
    )
    shutil.copy(site.registry.mirrors, tmp_path / "registries.yaml")
    user = User(tmp_path, "nobody")
    with pytest.MonkeyPatch.context() as patch:
        for name in ("ORCHESTRA_SERVER", "XDG_CACHE_HOME"):
            patch.delenv(name)
        try:
            user.type(f"up -d -f compose.yaml --registries={tmp_path / 'registries.yaml'} {PATIENT}")
            assert user.type("compose exec -T client docker ps --format {{.Names}}") == "home-client-1\n"
        finally:
            user.type("down --delete-data")


def shape_differences(ours, theirs, path=""):
    """Yields the paths at which our document has a key or a type that Docker's lacks."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key, value in ours.items():
            if key in theirs:
                yield from shape_differences(value, theirs[key], f"{path}/{key}")
            else:
                yield f"{path}/{key}"
    elif isinstance(ours, list) and isinstance(theirs, list):
        for one, other in zip(ours, theirs, strict=False):
            yield from shape_differences(one, other, path)
    elif type(ours) is not type(theirs) and theirs is not None:
        yield path


@pytest.mark.exhaustive
@needs_docker
async def test_the_answers_have_the_shapes_of_dockers(site, shop, tmp_path):
    ours = socket_of(site, "edge", "client")
    twin = site.project("twin/shop", SHOP.replace("8032", "8033").replace(", external: true", ""))
    by_name = "filters=%7B%22name%22%3A%5B%22%5E%2Fshop-web%22%5D%7D"
    with docker_engine(tmp_path / "docker", mirror=site.registry.address) as engine:
        engine.output("compose up -d", cwd=twin.path)
        theirs = Api(engine.socket)
        await until(
            lambda: theirs.json("/containers/shop-web-1/json")["State"]["Health"]["Status"] == "healthy"
        )
        targets = ["/version", "/info", f"/containers/json?{by_name}", "/images/web/json"]
        targets += ["/containers/shop-web-1/json", "/containers/database/json", "/networks/proxy"]
        targets += ["/containers/database/stats?stream=false"]
        differences = {
            each for target in targets for each in shape_differences(ours.json(target), theirs.json(target))
        }
        # The IDs differ, and the statistic has this name only with cgroup v1.
        assert {each for each in differences if not each.startswith("/Containers/")} <= {
            "/memory_stats/stats/total_inactive_file"
        }
        for target in ("/containers/shop-web-1/logs?stdout=1&stderr=1", "/_ping"):
            assert ours.text(target) == theirs.text(target)
        for target, status in (("/containers/none/json", 404), ("/containers/database/logs", 400)):
            assert ours.json(target, status) == theirs.json(target, status)
