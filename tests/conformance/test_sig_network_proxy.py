"""sig-network: HTTP to pods and Services through a master."""

import asyncio
import random
import sys
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from orchestra.base.errors import BadRequest, DeadlineExceeded, NotFound, Unavailable
from orchestra.client import Client, ProxyResponse, proxy_request
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import ENDPOINT_SLICE
from orchestra.security.pki.certificates import issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from tests.conformance.place import Manifest, Place, container, pod

pytestmark = pytest.mark.asyncio(loop_scope="session")

METHODS = ("DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT")
PORTS = {"one": 8001, "two": 8002, "tls": 8443}


def service(name: str, app: str, *ports: tuple[str, int, int | str]) -> Manifest:
    listed = [{"name": each, "port": port, "targetPort": target} for each, port, target in ports]
    spec = {"selector": {"app": app}, "ports": listed}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def shared(cluster: LocalCluster, client: Client) -> Place:
    """The pod web; the Services web with one port, many with three, and empty without a pod."""
    place, key = Place(client, cluster, "default"), new_key()
    mirror = container(
        sys.executable,
        "-ISE",
        str(Path(__file__).with_name("mirror.py")),
        ports=[{"name": name, "containerPort": port} for name, port in PORTS.items()],
        env=[
            {
                "name": "PEM",
                "value": (key + issue_certificate("web", public_key_of(key), key, ["web"])).decode(),
            }
        ],
    )
    await place.create(
        pod("web", mirror, labels={"app": "web"}),
        service("web", "web", ("", 80, "one")),
        service("many", "web", ("a", 80, "one"), ("b", 81, 8002), ("c", 443, "tls")),
        service("empty", "nothing", ("", 80, 80)),
    )
    await place.log_until("web", "serving")

    def ready(slices: list[Any]) -> bool:
        return any(endpoint.conditions.ready for each in slices for endpoint in each.endpoints)

    for name in ("web", "many"):
        await place.until_all(ENDPOINT_SLICE, ready, labels=f"kubernetes.io/service-name={name}")
    return place


async def request(place: Place, where: str, path: str = "", **how: Any) -> ProxyResponse:
    kind, target = where.split("/")
    return await proxy_request(place.client, kind, place.namespace, target, path, **how)


async def check_all_methods(place: Place, path: str) -> None:
    for where in ("pods/web", "services/web"):
        for method in METHODS:
            response = await request(place, where, path, method=method, headers={"status": "202"}, body=b"x")
            assert dict(response.headers)["seen"] == f"one {method} /{path}"
            assert (response.status, response.body) == (202, b"" if method == "HEAD" else b"x")


async def test_all_methods(shared: Place) -> None:
    """Proxy for pod and service, all methods"""
    await check_all_methods(shared, "")


async def test_with_path(shared: Place) -> None:
    """ProxyWithPath"""
    await check_all_methods(shared, "some/path/with%20space/?a=b&c")


async def test_ports_and_schemes(shared: Place) -> None:
    """proxy through a service and a pod"""
    wanted = {
        "pods/web": "one",
        "pods/http:web:": "one",
        "pods/web:two": "two",
        "pods/http:web:8002": "two",
        "pods/https:web:8443": "tls",
        "pods/https:web:tls": "tls",
        "services/many:a": "one",
        "services/many:81": "two",
        "services/http:many:b": "two",
        "services/https:many:443": "tls",
        "services/https:many:c": "tls",
    }
    lines = [f"get --raw /api/v1/namespaces/default/{where}/proxy/a?b" for where in wanted]
    assert await asyncio.gather(*map(shared.type, lines)) == [f"{port} GET /a?b" for port in wanted.values()]


@pytest.mark.beyond
@pytest.mark.parametrize("where", ["pods/web", "pods/https:web:tls"])
async def test_long_bodies(shared: Place, where: str) -> None:
    body = random.Random(0).randbytes(3 << 20)
    assert (await request(shared, where, method="PUT", body=body)).body == body
    with pytest.raises(BadRequest, match="longer than 1000 bytes"):
        await request(shared, where, method="PUT", body=body, limit_bytes=1000)


@pytest.mark.beyond
@pytest.mark.parametrize("where", ["pods/web", "pods/https:web:tls"])
async def test_responses_without_a_length(shared: Place, where: str) -> None:
    chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n"
    for raw in (b"HTTP/1.0 200 OK\r\n\r\nab", b"HTTP/1.1 103 Early Hints\r\n\r\n" + chunked):
        assert (await request(shared, where, "raw", body=raw)).body == b"ab"


@pytest.mark.beyond
@pytest.mark.parametrize(
    ("where", "how", "error", "text"),
    [
        ("nodes/n1", {}, BadRequest, "have a proxy"),
        ("pods/ftp:web:21", {}, BadRequest, "expected NAME"),
        ("pods/gone", {}, NotFound, "gone"),
        ("pods/web:70000", {}, BadRequest, 'no TCP port "70000"'),
        ("services/many", {}, BadRequest, "it has: a, b, c"),
        ("services/empty", {}, Unavailable, "no endpoints available"),
        ("pods/web:tls", {}, Unavailable, "no valid HTTP response"),
        ("pods/web", {"path": "a b"}, BadRequest, "percent-encode"),
        ("pods/web", {"headers": {"a": "b\r\nc: d"}}, BadRequest, "invalid HTTP request"),
        ("pods/web", {"path": "raw"}, Unavailable, "closed the connection"),
        (
            "pods/web",
            {"path": "raw", "body": b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na"},
            Unavailable,
            "complete",
        ),
        (
            "pods/web",
            {"path": "raw", "headers": {"Upgrade": "a"}, "body": b"HTTP/1.1 101 Go\r\n\r\n"},
            BadRequest,
            "another protocol",
        ),
        ("pods/web", {"path": "hang", "timeout": 0.1}, DeadlineExceeded, "within 0.1s"),
    ],
)
async def test_failures(
    shared: Place, where: str, how: dict[str, Any], error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        await request(shared, where, **how)


@pytest.mark.beyond
@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("/api/v1/namespaces/default/pods/web/proxy/missing", 1, "status 404: 'one GET /missing'"),
        ("/api/v1/namespaces/default/pods/web:1/proxy", 1, "cannot connect to port 1"),
        ("/healthz", 2, "--raw takes only"),
        ("/healthz -o yaml --request-timeout 5s", 2, "--raw and --output exclude each other"),
        ("/healthz pods", 2, "unexpected args"),
    ],
)
async def test_failures_on_the_command_line(shared: Place, words: str, code: int, text: str) -> None:
    found, out, err = await shared.try_to_type(f"get --raw {words}")
    assert (found, out) == (code, "")
    assert text in err
