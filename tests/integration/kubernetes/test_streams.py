"""Logs, commands, ports, proxies and measurements, by kubectl and by WebSocket, at a master that follows."""

import asyncio
import base64
import json
import os
import re

import aiohttp
import pytest
import pytest_asyncio
from yarl import URL

from orchestra.objects.kinds import POD
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.test_pod_streams import run
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

WEB = "/api/v1/namespaces/default/pods/web"
SERVER = """
import http.server, json, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.headers["upgrade"]:
            self.wfile.write(b"HTTP/1.1 101 OK\\r\\nConnection: upgrade\\r\\nUpgrade: echo\\r\\n\\r\\n")
            self.wfile.write(self.rfile.readline())
            return
        size = len(self.rfile.read(int(self.headers["content-length"] or 0)))
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Type: text/html\\r\\nLocation: /there\\r\\n\\r\\n")
        self.wfile.write(json.dumps([self.path, size, self.headers["authorization"], "<a href=/x>"]).encode())
    do_POST = do_GET
server = http.server.ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler)
print("ready", flush=True)
server.serve_forever()
"""
SPDY = {"KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false", "KUBECTL_PORT_FORWARD_WEBSOCKETS": "false"}
both_ways = pytest.mark.parametrize("way", [{}, SPDY], ids=["websocket", "spdy"])


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(tmp_path_factory):
    flags = ["--node-log-dir=log", "--images=ignore"]
    async with cluster_of(1, masters=2, keep=False, agent_flags=flags) as (cluster, client):
        await run(
            client, "web", ["python3", "-c", SERVER], labels={"a": "b"}, ports=[{"containerPort": 8080}]
        )
        leader = (await client.status()).leader
        follower = next(name for name in cluster.masters if name != leader)
        address = cluster.server.split(",")[list(cluster.masters).index(follower)]
        made = await Kubectl.of_new_user(client, address, tmp_path_factory.mktemp("admin"))
        made.owner, made.address, made.node_logs = client, address, cluster.data_dir / "n1/log"
        connector, headers = aiohttp.TCPConnector(ssl=made.tls), {"Authorization": f"Bearer {made.token}"}
        async with aiohttp.ClientSession(made.url, connector=connector, headers=headers) as made.http:
            async with made.http.get(f"{WEB}/log?follow=1") as log:
                assert await log.content.readline() == b"ready\n"
            yield made


async def user_who(admin, name: str, rule: str) -> Kubectl:
    await admin.good(f"create role {name} {rule}")
    await admin.good(f"create rolebinding {name} --role {name} --user {name}")
    return await Kubectl.of_new_user(admin.owner, admin.address, admin.folder / name, name, ())


async def test_logs_and_their_errors(admin):
    assert await admin.good("logs web --limit-bytes 3") == "rea"
    async with admin.http.ws_connect(f"{WEB}/log?limitBytes=5", protocols=["base64.binary.k8s.io"]) as socket:
        assert [base64.b64decode(message.data) async for message in socket] == [b"", b"ready"]
    for query, code in (
        ("tailLines=-1", 422),
        ("previous=1", 400),
        ("container=x", 400),
        ("sinceTime=x", 400),
    ):
        async with admin.http.get(f"{WEB}/log?{query}") as response:
            assert (await response.json())["code"] == code


@both_ways
async def test_exec_carries_input_output_and_exit_code(admin, way):
    text = "0123456789" * 200_000
    said = await admin.run("exec -i web -- sh -c 'cat; echo err >&2; exit 3'", text, **way)
    assert said == (3, text, "err\ncommand terminated with exit code 3\n")


@pytest.mark.parametrize(
    "protocol", ["", "channel.k8s.io", "base64.channel.k8s.io", "v4.base64.channel.k8s.io"]
)
async def test_older_protocols_of_exec(admin, protocol):
    path, is_text = f"{WEB}/exec?command=head&command=-c2&stdin=1&stdout=1", "base64" in protocol
    async with admin.http.ws_connect(path, protocols=[protocol] * bool(protocol)) as socket:
        await (socket.send_str("0aGk=") if is_text else socket.send_bytes(b"\0hi"))
        got = [message.data async for message in socket]
    assert got[:2] == (["1", "1aGk="] if is_text else [b"\1", b"\1hi"])
    assert [json.loads(base64.b64decode(each[1:]))["status"] for each in got[2:]] == ["Success"] * (
        "v4" in protocol
    )


async def test_debug_attaches_to_a_new_container(admin):
    await run(admin.owner, "ill", ["sleep", "infinity"])
    await admin.good("debug ill -iq -c helper --profile=baseline --image=none -- head -1", "hi\n")
    await until(lambda: admin.good("logs ill -c helper"), "hi\n".__eq__)


@pytest.mark.parametrize(
    ("way", "tty", "once"),
    [
        ({}, False, False),
        (SPDY, True, True),
        pytest.param(SPDY, False, False, marks=pytest.mark.exhaustive),
        pytest.param({}, True, False, marks=pytest.mark.exhaustive),
    ],
)
async def test_attach_ends_with_its_input_and_the_container_runs_on(admin, way, tty, once):
    name = f"console-{len(way)}-{tty:d}-{once:d}"
    script = 'while read -r line; do echo "got $line"; done'
    await run(admin.owner, name, ["sh", "-c", script], stdin=True, tty=tty, stdinOnce=once)
    for line in ("one", "two"):
        code, _, _ = await admin.run(f"attach -iq {name}", f"{line}\n", **way)
        assert code == 0
    await until(lambda: admin.good(f"logs {name}"), lambda log: "got one" in log and "got two" in log)


@both_ways
async def test_attach_with_stdin_once_waits_for_the_output(admin, way):
    name = f"counter-{len(way)}"
    await run(
        admin.owner, name, ["sh", "-c", "size=$(wc -c); sleep 0.6; echo $size"], stdin=True, stdinOnce=True
    )
    assert (await admin.run(f"attach -iq {name}", "12345", **way))[:2] == (0, "5\n")


@both_ways
async def test_run_keeps_the_streams_of_a_short_command_apart(admin, way):
    line = f"run short-{len(way)} -iq --image=none --restart=Never --command -- sh -c"
    code, out, err = await admin.run(f"{line} 'echo remark >&2; echo payload; exit 3'", "", **way)
    assert (code, out) == (3, "payload\n")
    assert err.startswith("remark\n")


@both_ways
async def test_port_forward(admin, way):
    command = "kubectl", "port-forward", "--address=127.0.0.1", "web", ":8080"
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, env=admin.environment | way
    )
    try:
        port = int(re.search(rb":(\d+)", await process.stdout.readline())[1])

        async def ask(number: int) -> str:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET /%d HTTP/1.0\r\n\r\n" % number)
            answer = await reader.read()
            writer.close()
            return json.loads(answer.partition(b"\r\n\r\n")[2])[0]

        assert await asyncio.gather(*map(ask, range(3))) == ["/0", "/1", "/2"]
    finally:
        process.kill()
        await process.wait()


async def test_port_forward_on_channels(admin):
    async with admin.http.ws_connect(
        f"{WEB}/portforward?ports=8080", protocols=["v4.channel.k8s.io"]
    ) as socket:
        await socket.send_bytes(b"\0GET / HTTP/1.0\r\n\r\n")
        got = [message.data async for message in socket]
    assert got[:2] == [b"\0\x90\x1f", b"\1\x90\x1f"]
    assert got[2].startswith(b"\0HTTP/1.0 200")


async def test_the_proxy_rewrites_links_keeps_the_token_and_passes_upgrades(admin):
    async with admin.http.post(f"{WEB}/proxy/a%20b?c", data=bytes(600_000)) as response:
        assert json.loads(await response.read()) == ["/a%20b?c", 600_000, None, f"<a href={WEB}/proxy/x>"]
        assert response.headers["location"] == f"{WEB}/proxy/there"
    async with admin.http.get(f"{WEB}/proxy?c", allow_redirects=False) as response:
        assert (response.status, response.headers["location"]) == (301, f"{WEB}/proxy/?c")
    reader, writer = await asyncio.open_connection(*admin.address.split(":"), ssl=admin.tls)
    headers = f"Host: a\r\nAuthorization: Bearer {admin.token}\r\nConnection: upgrade\r\nUpgrade: echo"
    writer.write(f"GET {WEB}/proxy/ HTTP/1.1\r\n{headers}\r\n\r\n".encode())
    assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101")
    writer.write(b"ping\n")
    assert await reader.read() == b"ping\n"
    writer.close()


async def test_a_reader_may_use_the_proxy_but_runs_nothing(admin):
    await admin.good("expose pod web --port 80 --target-port 8080")
    reader = await user_who(
        admin, "reader", "--verb get --resource pods,pods/exec,pods/portforward,services/proxy"
    )
    assert 'cannot create resource "pods/exec"' in (await reader.run("exec web -- true")).err
    assert 'cannot create resource "pods/portforward"' in (await reader.run("port-forward web :8080")).err
    await admin.good("wait --for=jsonpath={.subsets[0].addresses} endpoints/web")
    assert '"/hi"' in await reader.good("get --raw /api/v1/namespaces/default/services/web:80/proxy/hi")


async def test_a_command_fails_when_its_caller_loses_the_right(admin):
    user = await user_who(admin, "runner", "--verb get,create --resource pods,pods/exec")
    command = "kubectl", "exec", "-i", "web", "--", "sh", "-c", "echo on; cat"
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
    process = await asyncio.create_subprocess_exec(*command, env=user.environment | SPDY, **pipes)
    assert await process.stdout.readline() == b"on\n"
    await admin.good("delete rolebinding runner")
    assert re.search(b"lost the right|forbidden", await process.stderr.read())
    assert await process.wait() == 1
    process.stdin.close()


async def test_top_and_the_pages_of_a_kubelet(admin):
    assert re.fullmatch(r"web +\d+m +[1-9]\d*Mi\s*", await admin.good("top pods -l a=b --no-headers"))
    for page, expected in (
        (
            "metrics/resource",
            'container_cpu_usage_seconds_total{container="c",namespace="default",pod="web"}',
        ),
        ("metrics/cadvisor", 'container_memory_working_set_bytes{container="c"'),
        ("stats/summary", '"podRef":{"name":"web"'),
        ("metrics", "kubelet_running_pods"),
        ("pods", '"name":"web"'),
        ("runningpods/", '"name":"web"'),
        ("healthz", "ok"),
    ):
        async with admin.http.get(f"/api/v1/nodes/n1:10250/proxy/{page}") as response:
            assert (response.status, expected in await response.text()) == (200, True), page


async def test_summary_has_the_fields_that_go_clients_dereference(admin):
    async with admin.http.get("/api/v1/nodes/n1/proxy/stats/summary") as response:
        summary = await response.json()
    node = summary["node"]
    (web,) = (each for each in summary["pods"] if each["podRef"]["name"] == "web")
    assert [each["name"] for each in node["systemContainers"]] == ["kubelet", "runtime", "pods"]
    for each in (node, *node["systemContainers"], web, *web["containers"]):
        assert each["cpu"]["usageCoreNanoSeconds"] > 0
        assert all(each["memory"][key] > 0 for key in ("usageBytes", "workingSetBytes", "rssBytes")), each
    for disk in (
        node["fs"],
        node["runtime"]["imageFs"],
        web["ephemeral-storage"],
        web["containers"][0]["logs"],
    ):
        assert 0 < disk["usedBytes"] <= disk["capacityBytes"]


async def test_status_and_events_have_what_a_kubelet_fills_in(admin):
    async def get(path):
        async with admin.http.get(path) as response:
            return await response.json()

    status = (await get(WEB))["status"]
    assert {each["observedGeneration"] for each in status["conditions"]} == {1}
    (container,) = status["containerStatuses"]
    assert container["resources"] == {}
    user = container["user"]["linux"]
    said = await admin.good("exec web -- sh -c 'id -u; id -G'")
    assert [user["uid"], *user["supplementalGroups"]] == [int(word) for word in said.split()]
    node = (await get("/api/v1/nodes/n1"))["status"]
    assert node["features"] == {"supplementalGroupsPolicy": True}
    assert set(node["runtimeHandlers"][0]["features"]) == {"recursiveReadOnlyMounts", "userNamespaces"}
    path = "/api/v1/namespaces/default/events?fieldSelector=source=kubelet,involvedObject.name=web"
    events = (await until(lambda: get(path), lambda found: len(found["items"]) >= 2))["items"]
    assert {"Created", "Started"} <= {each["reason"] for each in events}
    assert {
        (each["reportingComponent"], each["source"]["host"], each["involvedObject"]["fieldPath"])
        for each in events
    } == {("kubelet", "n1", "spec.containers{c}")}


async def test_node_logs_stay_within_their_folder(admin):
    async def get(path):
        url = URL(f"/api/v1/nodes/n1:10250/proxy/logs{path}", encoded=True)
        async with admin.http.get(url) as response:
            return response.status, await response.text()

    folder, text = admin.node_logs, "0123456789" * 50_000
    (folder / "a <b>.log").write_text(text)
    (folder / "empty").touch()
    (folder.parent / "outside").write_text("not a log")
    (folder / "escape").symlink_to("../outside")
    (folder / "up").symlink_to("..")
    os.mkfifo(folder / "pipe")
    for path in ("", "/"):
        status, page = await get(path)
        assert status == 200
        assert '<a href="a%20%3Cb%3E.log">a &lt;b&gt;.log</a>\n<a href="containers/">' in page
    assert await get("/a%20%3Cb%3E.log") == (200, text)
    assert await get("/empty") == (200, "")
    link = next(folder.glob("containers/web_*"))
    assert "stdout F ready" in (await get(f"/containers/{link.name}"))[1]
    for path in ("/escape", "/up/", "/up/outside", "/pipe"):
        assert (await get(path))[0] == 403, path
    for path in ("/none", "/%2e%2e/outside", "/..%2Foutside", "/a%00"):
        assert (await get(path))[0] in (400, 404), path


async def test_node_logs_need_the_right_to_get_the_proxy(admin):
    await admin.good("create clusterrole node-logs --verb get --resource nodes/proxy --resource-name n1")
    reader = await Kubectl.of_new_user(admin.owner, admin.address, admin.folder / "auditor", "auditor", ())
    command = "get --raw /api/v1/nodes/n1/proxy/logs/"
    assert "Forbidden" in (await reader.run(command))[2]
    await admin.good("create clusterrolebinding node-logs --clusterrole node-logs --user auditor")
    await until(lambda: reader.run(command), lambda said: "pods/" in said[1])


async def test_shippers_find_a_log_until_its_pod_is_gone(admin):
    await run(admin.owner, "talker", ["sh", "-c", "echo said; exec sleep infinity"])

    def logs() -> list[str]:
        return [link.read_text()[31:] for link in admin.node_logs.glob("containers/talker_default_c-*.log")]

    await until(lambda: logs() == ["stdout F said\n"])
    await admin.owner.delete(POD, "default", "talker")
    await until(lambda: not list(admin.node_logs.glob("*/*talker*")))
