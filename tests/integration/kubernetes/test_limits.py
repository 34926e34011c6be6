"""Huge, slow and broken requests get a Status or lose their connection, and other callers notice nothing."""

import asyncio
import io
import json
from urllib.parse import urlsplit

import aiohttp
import pytest

from orchestra.api.rest.calls import BODY_BYTES_MAX
from orchestra.api.rest.formats import JSON, PROTOBUF, PROTOBUF_MAGIC, YAML
from orchestra.base.varint import varint
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import core, meta
from orchestra.pb.rest_v1_pb2 import Unknown
from tests.integration.access.secure_master import secure_master
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import needs
from tests.waiting import until

pytestmark = needs("curl")
MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture
async def admin(tmp_path):
    async with secure_master(tmp_path / "master") as master:
        made = await Kubectl.of_new_user(master.owner, master.address, tmp_path / "admin")
        made.owner = master.owner
        made.headers = {"Authorization": f"Bearer {made.token}"}
        connector = aiohttp.TCPConnector(ssl=made.tls, limit=0)
        async with aiohttp.ClientSession(made.url, connector=connector, headers=made.headers) as made.http:
            yield made


async def curl(admin, words: str, stdin: str = "") -> tuple[str, str]:
    """Returns the HTTP version with the status, and the body."""
    line = (
        f"-s --cacert ca.crt --oauth2-bearer {admin.token} -w '\\n%{{http_version}} %{{http_code}}' {words}"
    )
    body, _, status = (await admin.run(line, stdin, "curl")).out.rpartition("\n")
    return status, body


async def send(admin, head: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    address = urlsplit(admin.url)
    reader, writer = await asyncio.open_connection(address.hostname, address.port, ssl=admin.tls)
    writer.write(
        head.replace("\r\n", f" HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {admin.token}\r\n", 1).encode()
    )
    return reader, writer


async def open_streams(admin) -> int:
    async with admin.http.get("/metrics") as response:
        lines = (await response.text()).splitlines()
    return int(
        next(float(line.split()[1]) for line in lines if line.startswith("apiserver_longrunning_requests"))
    )


async def test_both_versions_of_http_carry_rest_the_registry_and_refusals(admin):
    large = {"metadata": {"generateName": "a"}, "data": {"a": "é,[" * 200_000}, "dta": 1}
    bodies = {
        json.dumps(large, ensure_ascii=False): (201, '"name": "a'),
        " " * (BODY_BYTES_MAX + 1): (413, "limit is"),
        json.dumps({"data": dict.fromkeys(range(Strategy.values_max), "")}): (413, "25000 values"),
        "[" * 1_000_000: (400, "levels deep"),
    }
    for flag, version in (("--http2", "2"), ("--http1.1", "1.1")):
        assert await curl(admin, f"{flag} {admin.url}/v2/") == (f"{version} 200", "{}")
        post = f"{flag} -i -H content-type:application/json -T - -X POST {admin.url}{MAPS}"
        for body, (code, words) in bodies.items():
            status, answer = await curl(admin, post, body)
            assert (status, words in answer) == (f"{version} {code}", True), answer[:500]
            assert (code == 201) == ('warning: 299 - "unknown field \\"dta\\""' in answer.lower())
        for header, code in (("accept:text/html", 406), ("content-type:text/plain", 415)):
            assert (await curl(admin, f"{flag} -H {header} -d a {admin.url}{MAPS}"))[0] == f"{version} {code}"
        status, listed = await curl(admin, f"{flag} {admin.url}{MAPS}")
        assert json.loads(listed)["items"][0]["data"] == large["data"]


async def test_no_form_of_request_brings_an_object_over_the_limit_of_values(admin):
    async def status(method: str, path: str, media: str, body: bytes) -> tuple[int, bool]:
        async with admin.http.request(
            method, path, data=io.BytesIO(body), headers={"Content-Type": media}
        ) as response:
            return response.status, "more than 25000 values" in await response.text()

    def keys(start: int, count: int) -> bytes:
        data = dict.fromkeys(range(start, start + count), "")
        return json.dumps({"metadata": {"name": "a"}, "data": data}).encode()

    spec = b"\x12\x00" * 1_000_000
    pod = PROTOBUF_MAGIC + Unknown(raw=b"\x12" + varint(len(spec)) + spec).SerializeToString()
    assert await status("POST", "/api/v1/namespaces/default/pods", PROTOBUF, pod) == (413, True)
    assert await status("POST", MAPS, YAML, b"a: [" + b"0," * 26_000 + b"]") == (413, True)
    assert await status("POST", MAPS, JSON, keys(0, 24_000)) == (201, False)
    for patch in (keys(0, 26_000), keys(24_000, 2_000)):
        assert await status("PATCH", f"{MAPS}/a", "application/merge-patch+json", patch) == (413, True)


async def test_grpc_reaches_a_client_that_offers_both_versions(admin):
    words = "-i -H content-type:application/grpc -H te:trailers --data-binary @-"
    status, answer = await curl(admin, f"{words} {admin.url}/grpc.health.v1.Health/Check", "\0" * 5)
    assert (status, "grpc-status: 0" in answer) == ("2 200", True)


async def test_a_slow_body_gets_a_status_and_one_cut_short_writes_nothing(admin):
    body = json.dumps({"metadata": {"name": "half"}})
    reader, slow = await send(admin, f"POST {MAPS}?timeout=200ms\r\nContent-Length: 100\r\n\r\n{body}")
    assert b" 504 " in await reader.readline()
    _, cut = await send(admin, f"POST {MAPS}\r\nContent-Length: 100\r\n\r\n{body}")
    await cut.drain()
    reader, garbled = await send(admin, f"POST {MAPS}\r\nTransfer-Encoding: chunked\r\n\r\nnonsense\r\n")
    assert b" 400 " in await reader.readline()
    for writer in (slow, cut, garbled):
        writer.transport.abort()
    assert "half" not in await admin.good("get configmaps")


async def test_idle_watches_and_one_that_never_reads_hold_up_nobody(admin):
    target = f"{MAPS}?watch=1&fieldSelector=metadata.name%3D"
    idle = [await admin.http.get(f"{target}idle{number}") for number in range(200)]
    _, deaf = await send(admin, f"GET {target}large\r\n\r\n")
    deaf.transport.pause_reading()
    large = core.ConfigMap(metadata=meta.ObjectMeta(name="large", namespace="default"))
    await admin.owner.create(large)
    async with admin.http.ws_connect(f"{target}large", protocols=["base64.binary.k8s.io"]) as socket:
        assert (socket.protocol, (await socket.receive_json())["type"]) == ("base64.binary.k8s.io", "ADDED")
        # This is more than the sockets between the master and the deaf client hold.
        for number in range(40):
            large.data["a"] = f"{number:<500000}"
            await admin.owner.update(large)
            assert (await socket.receive_json())["object"]["data"] == {"a": large.data["a"]}
    await until(lambda: open_streams(admin), lambda count: count == len(idle) + 1)
    await admin.owner.delete(CONFIG_MAP, "default", "large")
    deaf.transport.abort()
    for response in idle:
        response.close()
    await until(lambda: open_streams(admin), lambda count: count == 0)
