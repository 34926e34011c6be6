"""What `Client` and `SyncClient` must both do, on three real masters."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable
from functools import partial
from ipaddress import IPv4Address
from typing import Any, Self

import pytest
import pytest_asyncio

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.server import RpcServer
from orchestra.base import errors
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.client import Client, CommandResult, Credentials, SyncClient, proxy_request, sync_proxy_request
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import core
from orchestra.security.pki.certificates import issue_certificate, reproducible_authority
from orchestra.security.pki.keys import new_key, public_key_of
from tests.integration.clusters import cluster_of
from tests.integration.test_pod_streams import run
from tests.waiting import DEADLINE_SECONDS, until, until_heard, until_read

pytestmark = pytest.mark.asyncio(loop_scope="module")

WEB = """
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.path.encode())
server = ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler)
print("ready", flush=True)
server.serve_forever()
"""
# The members that are not awaited with Client either.
PLAIN = ("attach", "backups", "connect", "exec", "faults", "logs", "port_forward", "snapshot", "vpn", "watch")


class Awaited:
    """Gives a blocking object the interface of its asyncio counterpart, by calling it in threads."""

    def __init__(self, blocking: Any) -> None:
        self.blocking = blocking

    def __getattr__(self, name: str) -> Any:
        member = getattr(self.blocking, name)
        if not callable(member):
            return Awaited(member) if name in PLAIN else member
        if name in PLAIN:
            return lambda *args, **kwargs: Awaited(member(*args, **kwargs))
        return partial(asyncio.to_thread, member)

    async def __aenter__(self) -> Self:
        await asyncio.to_thread(self.blocking.__enter__)
        return self

    async def __aexit__(self, *raised: object) -> None:
        await asyncio.to_thread(self.blocking.__exit__, *raised)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        item = await asyncio.to_thread(next, self.blocking, None)
        if item is None:
            raise StopAsyncIteration
        return item


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster() -> AsyncIterator[LocalCluster]:
    async with cluster_of(1, masters=3, keep=False) as (cluster, client):
        await run(client, "web", ["python3", "-c", WEB], ports=[{"containerPort": 80}])
        async with client.logs("default", "web", follow=True) as log:
            await until_heard(log, b"ready")
        yield cluster


@pytest.fixture(params=["asyncio", "sync"])
def flavor(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(cluster: LocalCluster) -> Credentials:
    async with Client(cluster.server, deadline_seconds=DEADLINE_SECONDS) as client:
        made = await client.create_user("admin", ["system:masters"])
    return Credentials(made.certificate.authorities, token=made.token)


@pytest.fixture
def connect(flavor: str, admin: Credentials) -> Callable[..., Any]:
    def connect(target: str, **options: Any) -> Any:
        if flavor == "sync":
            # Without credentials it would not use grpcio.
            options.setdefault("credentials", admin)
        options = {"deadline_seconds": DEADLINE_SECONDS, "retry_seconds": DEADLINE_SECONDS} | options
        return Client(target, **options) if flavor == "asyncio" else Awaited(SyncClient(target, **options))

    return connect


@pytest_asyncio.fixture(loop_scope="module")
async def client(cluster: LocalCluster, connect: Callable[..., Any]) -> AsyncIterator[Any]:
    async with connect(cluster.server) as client:
        # Pods' streams need the agent, which may still be following a change of leader.
        await until(
            lambda: client.node_images(next(iter(cluster.agents))),
            lambda _: True,
            retry_on=errors.Unavailable,
        )
        yield client


def config_map(name: str, **data: str) -> core.ConfigMap:
    return core.ConfigMap(metadata={"name": name, "namespace": "default"}, data=data)


async def test_objects_and_their_errors(client: Any, flavor: str) -> None:
    created = await client.create(config_map(flavor, a="1"))
    assert await client.get(CONFIG_MAP, "default", flavor) == created
    assert (await client.patch("cm", "default", flavor, {"data": {"a": "2"}})).data == {"a": "2"}
    assert flavor in [each.metadata.name for each in await client.list("configmaps", timeout=1e12)]
    with pytest.raises(errors.AlreadyExists):
        await client.create(config_map(flavor))
    with pytest.raises(errors.Conflict):
        await client.update(created)
    with pytest.raises(errors.Invalid) as invalid:
        await client.create(config_map("No Name"))
    assert invalid.value.violations[0].path == "metadata.name"
    with pytest.raises(errors.BadRequest, match="larger than the limit"):
        await client.create(config_map("large", a="x" * (5 << 20)))
    with pytest.raises(errors.BadRequest, match="selector"):
        await anext(client.watch("pods", labels="a b c"))
    assert (await client.delete(CONFIG_MAP, "default", flavor))[1]
    with pytest.raises(errors.NotFound):
        await client.get(CONFIG_MAP, "default", flavor)
    await client.close()
    with pytest.raises(errors.UsageError, match="the client is closed"):
        await client.version()
    with pytest.raises(errors.UsageError, match="the client is closed"):
        await anext(client.watch("pods"))


async def test_calls_and_a_watch_survive_the_leader(cluster: LocalCluster, connect: Any, flavor: str) -> None:
    leader = await cluster.leader()
    address = cluster.servers[leader.name]
    leader_first = sorted(cluster.servers.values(), key=lambda each: each != address)
    name = f"failover-{flavor}"
    async with (
        connect(",".join(leader_first)) as client,
        client.watch(CONFIG_MAP, "default", fields=f"metadata.name={name}") as watch,
    ):
        await client.create(config_map(name, step="0"))
        events = [await anext(watch)]
        cluster.kill(leader)
        await cluster.leader(but=leader.name)
        assert (await client.get(CONFIG_MAP, "default", name)).data["step"] == "0"
        for step in "12":
            await client.update(config_map(name, step=step))
        events += [await anext(watch), await anext(watch)]
        assert watch.revision >= events[-1].revision > 0
    seen = [(event.type, event.obj.data["step"]) for event in events]
    assert seen == [("ADDED", "0"), ("MODIFIED", "1"), ("MODIFIED", "2")]
    await cluster.restart(leader)
    async with connect(address) as client:
        await until(lambda: client.get(CONFIG_MAP, "default", name), retry_on=errors.Unavailable)


async def test_a_frozen_master_is_passed_over(cluster: LocalCluster, connect: Any) -> None:
    leader = await cluster.leader()
    follower = next(each for each in cluster.masters.values() if each is not leader)
    address = cluster.servers[follower.name]
    async with (
        connect(address) as only_there,
        connect(f"{address},{cluster.servers[leader.name]}") as client,
    ):
        await only_there.version()
        await client.version()
        os.kill(follower.pid, signal.SIGSTOP)
        try:
            with pytest.raises(errors.DeadlineExceeded):
                await only_there.version(timeout=0.1)
            assert len(await client.list("nodes")) == 1
        finally:
            os.kill(follower.pid, signal.SIGCONT)


async def test_exec(client: Any) -> None:
    large = bytes(range(256)) * 8192
    async with client.exec("default", "web", ["sh", "-c", "cat; echo no >&2; exit 3"], stdin=True) as command:
        assert await command.communicate(large) == CommandResult(3, large, b"no\n")
    async with client.exec("default", "web", ["cat"], stdin=True) as command:
        await command.send(b"one")
        assert (await anext(command)).data == b"one"
        await command.end()
        assert ([piece async for piece in command], command.exit_code) == ([], 0)
    with pytest.raises(errors.NotFound):
        async with client.exec("default", "absent", ["true"]):
            pass
    with pytest.raises(errors.UsageError, match="the stream is not open"):
        await client.exec("default", "web", ["true"]).communicate()


async def test_logs_and_attach(client: Any) -> None:
    assert b"ready" in b"".join([data async for data in client.logs("default", "web")])
    async with client.attach("default", "web", from_start=True) as attached:
        await until_read(attached, lambda piece: b"ready" in piece.data)
    with pytest.raises(errors.NotFound):
        await anext(client.logs("default", "absent"))


async def test_ports(client: Any, flavor: str) -> None:
    async with client.port_forward("default", "web", 80) as forward:
        reader, writer = await asyncio.open_connection("127.0.0.1", forward.port)
        writer.write(b"GET /forwarded HTTP/1.0\r\n\r\n")
        await until_heard(reader, b"/forwarded")
        writer.close()
    if flavor == "sync":
        request = partial(asyncio.to_thread, sync_proxy_request, client.blocking)
    else:
        request = partial(proxy_request, client)
    assert (await request("pods", "default", "web:80", "/proxied")).body == b"/proxied"


async def test_backups_faults_and_the_vpn(client: Any, flavor: str) -> None:
    assert sum([len(data) async for data in client.snapshot()]) > 1000
    assert await client.backups.report() is not None
    assert not await client.faults.list()
    assert not (await client.vpn.list()).clients

    async def chunks() -> AsyncIterator[bytes]:
        yield b"data"

    with pytest.raises(errors.NotFound):
        await client.put_volume("absent", "s", [b"data"] if flavor == "sync" else chunks())


async def test_warnings(cluster: LocalCluster, connect: Any) -> None:
    warnings: list[str] = []
    pod = core.Pod(metadata={"name": "warned", "namespace": "default"})
    pod.spec.containers.add(name="c", image="c")
    labels = {"pod-security.kubernetes.io/warn": "restricted"}
    async with connect(cluster.server, on_warning=warnings.append) as client:
        await client.patch("namespaces", "", "default", {"metadata": {"labels": labels}})
        await until(lambda: client.create(pod, dry_run=True), lambda _: warnings)
    assert "PodSecurity" in "".join(warnings)


async def test_credentials(cluster: LocalCluster, client: Any, connect: Any, flavor: str) -> None:
    key = new_key()
    user = await client.create_user(flavor, public_key=public_key_of(key))
    authorities = user.certificate.authorities
    for credentials in (
        Credentials(authorities, token=user.token),
        Credentials(authorities, user.certificate.certificate, key),
    ):
        async with connect(cluster.server, credentials=credentials) as theirs:
            assert (await until(theirs.whoami, retry_on=errors.Unauthorized)).name == flavor
            with pytest.raises(errors.Forbidden):
                await theirs.list("secrets")
    for credentials, error, message in (
        (Credentials(authorities, token="wrong"), errors.Unauthorized, ""),
        (Credentials(reproducible_authority(key)), errors.Unavailable, "its certificate is not trusted"),
        (Credentials(b"damaged"), errors.UsageError, "certificate"),
    ):
        for target in (cluster.server, cluster.servers["m1"]):
            async with connect(target, credentials=credentials, retry_seconds=0) as refused:
                with pytest.raises(error, match=message or None):
                    await refused.list("pods")


async def test_a_user_who_has_the_clusters_name_cannot_pose_as_a_master(connect: Any) -> None:
    signer, key = new_key(), new_key()
    server = RpcServer(tls=Tls(b"", issue_certificate(CLUSTER_TLS_NAME, public_key_of(key), signer), key))
    port = await server.start("127.0.0.1:0")
    credentials = Credentials(reproducible_authority(signer))
    try:
        async with connect(f"127.0.0.1:{port}", credentials=credentials, retry_seconds=0) as client:
            with pytest.raises(errors.Unavailable, match="its certificate is not trusted"):
                await client.version()
    finally:
        await server.stop(0)


async def test_addresses(cluster: LocalCluster, connect: Any) -> None:
    nobody = f"127.0.0.1:{free_port()}"
    host, _, port = cluster.servers["m1"].rpartition(":")
    # Only the system's resolver takes an address as one number, as only it knows mDNS names.
    for target in (f"{int(IPv4Address(host))}:{port}", f"{nobody},{host}:{port}"):
        async with connect(target) as client:
            assert len(await client.list("nodes")) == 1
    for target, message in (
        (nobody, "is it running"),
        (f"{nobody},{nobody}", "cannot reach any master"),
        ("a..b:1", "unknown host name"),
    ):
        async with connect(target, retry_seconds=0) as client:
            with pytest.raises(errors.Unavailable, match=message):
                await client.version()
    with pytest.raises(errors.UsageError, match="is not an address"):
        connect("nonsense")
