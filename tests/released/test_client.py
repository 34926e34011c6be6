"""The names and calls that the last release's manual, its examples and `help(Client)` show.

Nothing here may have to change, except by an upgrade step of the changelog.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from pkgutil import resolve_name

import grpc
import pytest
import pytest_asyncio

from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    Conflict,
    Invalid,
    NotFound,
    OrchestraError,
    PreconditionFailed,
)
from orchestra.client import Client, CommandResult, Exchange, ObjectList, Output, PortForward, WatchEvent
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import POD
from orchestra.pb import api_v1_pb2, api_v1_pb2_grpc, apps, autoscaling, core, meta
from tests.integration.test_pod_streams import ECHO

pytestmark = pytest.mark.asyncio(loop_scope="module")

SECONDS = 60.0
SCRIPT = "echo out; echo err >&2; while read line; do echo heard $line; done; exit 5"
METHODS = """
    get list watch create update patch apply server_apply delete delete_collection get_scale update_scale kinds
    kind logs exec attach connect port_forward pod_usage deleted_pods version status node_usage snapshot summary
    explain explain_url members add_member remove_member promote_member move_leader whoami can_i rules
    create_token review_token create_user admit_user create_join_token list_credentials revoke revoke_access
    authorities secure security_status rotate_authority rotate_secret_key export_keyring backups faults vpn
"""
CLUSTER_MEMBERS = """
    load_image apply run run_on wait_ready node_of url address probe add_master discard_master machine client
    kubeconfig environment host_address heal kill kill_leader terminate power_off freeze partition delay loss
"""
NAMES = {
    "orchestra.base.errors": (
        "AlreadyExists ApiError Conflict DeadlineExceeded Expired Forbidden NotFound TooManyRequests "
        "Unauthorized Unavailable"
    ),
    "orchestra.client": "Credentials proxy_request sync_proxy_request",
    "orchestra.client:Client": METHODS,
    "orchestra.client:SyncClient": METHODS,
    "orchestra.client.protos": "main",
    "orchestra.objects.kinds": "DEPLOYMENT JOB Kind LEASE POD",
    "orchestra.objects.manifests": "load_documents",
    "orchestra.objects.times": "micro_time_from_ns",
    "orchestra.pb.apps": "Deployment",
    "orchestra.pb.batch": "Job",
    "orchestra.pb.coordination": "Lease",
    "orchestra.pb.core": "Pod",
    "orchestra.pb.meta": "ObjectMeta",
    "orchestra.pb.policy": "PodDisruptionBudget",
    "orchestra.testing": "FaultError NeedsRoot",
    "orchestra.testing:AsyncCluster": CLUSTER_MEMBERS,
    "orchestra.testing:Cluster": CLUSTER_MEMBERS,
    # Releases have written these two paths into the script `orchestra` and into kubeconfigs.
    "orchestra.cli.entry": "main",
    "orchestra.cli.kubeconfig.plugin": "__file__",
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server() -> AsyncIterator[str]:
    flags = ("--node-eviction-grace", "60s", "--peer-listen", f"127.0.0.1:{free_port()}")
    async with LocalCluster(1, port=free_port(), master_flags=flags, report=lambda line: None) as cluster:
        async with Client(cluster.server, retry_seconds=SECONDS, deadline_seconds=SECONDS) as client:
            async for event in client.watch("nodes"):
                if any(
                    each.type == "Ready" and each.status == "True" for each in event.obj.status.conditions
                ):
                    break
        yield cluster.server


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: str) -> AsyncIterator[Client]:
    made = Client(server, deadline_seconds=SECONDS, retry_seconds=1.0, field_manager="a-program")
    assert made.target == server
    async with asyncio.timeout(SECONDS):
        yield made
    await made.close()


def pod(name: str, *command: str) -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"app": name}))
    made.spec.terminationGracePeriodSeconds = 0
    made.spec.restartPolicy = "Never"
    made.spec.containers.add(name="c", command=command, stdin=True, stdinOnce=True)
    return made


async def runs(client: Client, name: str) -> core.Pod:
    async with client.watch("pods", "default", fields=f"metadata.name={name}") as watch:
        async for event in watch:
            if event.obj.status.phase == "Running":
                return event.obj
    raise AssertionError("the watch ended")


async def test_names() -> None:
    for owner, names in NAMES.items():
        assert [name for name in names.split() if not hasattr(resolve_name(owner), name)] == [], owner


async def test_objects(client: Client) -> None:
    service = core.Service(metadata=meta.ObjectMeta(name="s", namespace="default", labels={"a": "b"}))
    service.spec.ports.add(port=80)
    assert not (await client.create(service, dry_run=True, timeout=SECONDS)).metadata.resourceVersion
    made = await client.create(service)
    assert made.metadata.uid
    with pytest.raises(AlreadyExists) as already:
        await client.create(service)
    assert (already.value.reason, already.value.name) == ("AlreadyExists", "s")
    got = await client.get("svc", "default", "s", subresource="", timeout=SECONDS)
    assert got == made
    got.metadata.labels["a"] = "c"
    newer = await client.update(got, subresource="", dry_run=False, timeout=SECONDS)
    with pytest.raises(Conflict):
        await client.update(got)
    patch = {"metadata": {"labels": {"more": "yes"}}}
    for kind in ("strategic", "merge"):
        patched = await client.patch("Service", "default", "s", patch, kind)
        assert patched.metadata.labels["more"] == "yes"
    steps = [{"op": "remove", "path": "/metadata/labels/more"}]
    options = {"subresource": "", "dry_run": True, "timeout": SECONDS}
    assert (
        "more"
        not in (
            await client.patch("svc", "default", "s", patch=steps, type="json", **options)
        ).metadata.labels
    )
    with pytest.raises(BadRequest):
        await client.patch("svc", "default", "s", b"{", "merge")
    applied, outcome = await client.apply(service, dry_run=False, timeout=SECONDS)
    assert (outcome, applied.metadata.uid) == ("configured", newer.metadata.uid)
    service.spec.ports[0].port = 0
    with pytest.raises(Invalid) as invalid:
        await client.apply(service)
    assert invalid.value.violations[0].path == "spec.ports[0].port"
    with pytest.raises(PreconditionFailed):
        await client.delete("svc", "default", "s", uid="another")
    words = {"propagation": "Background", "grace_seconds": 0, "dry_run": False, "timeout": SECONDS}
    deleted, gone = await client.delete("svc", "default", "s", uid=made.metadata.uid, **words)
    assert (deleted.metadata.name, gone) == ("s", True)
    with pytest.raises(NotFound):
        await client.get("svc", "default", "s")
    assert issubclass(NotFound, ApiError)
    assert issubclass(ApiError, OrchestraError)


async def test_lists_and_watches(client: Client) -> None:
    for name in ("one", "two", "three"):
        config = core.ConfigMap(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"w": "x"}))
        await client.create(config)
    everything = await client.list("configmaps", "default", labels="w=x", fields="", timeout=SECONDS)
    assert isinstance(everything, ObjectList)
    assert (len(everything), everything.continue_) == (3, "")
    assert [each.metadata.name for each in everything] == ["one", "three", "two"]
    page = await client.list("cm", "default", labels="w=x", limit=2)
    assert (len(page.items), page.remaining) == (2, None)
    rest = await client.list("cm", "default", labels="w=x", limit=2, continue_=page.continue_)
    assert [each.metadata.name for each in rest] == ["two"]
    assert await client.delete_collection("cm", "default", labels="w=x", fields="metadata.name=two") == 1
    async with client.watch(
        "cm", "default", labels="w=x", revision=everything.revision, bookmarks=True
    ) as watch:
        event = await anext(watch)
        assert isinstance(event, WatchEvent)
        assert (event.type, event.obj.metadata.name) == ("DELETED", "two")
        assert watch.revision >= event.revision >= everything.revision
        watch.close()
    types = []
    async for event in client.watch("cm", labels="w=x", fields="", bookmarks=True):
        types.append(event.type)
        if event.type == "BOOKMARK":
            break
    assert types == ["ADDED", "ADDED", "BOOKMARK"]
    words = {"propagation": "Background", "grace_seconds": None, "dry_run": False, "timeout": SECONDS}
    assert await client.delete_collection("cm", "default", labels="w=x", **words) == 2


async def test_generated_stubs_on_channels_of_grpcio(server: str, client: Client) -> None:
    kind = api_v1_pb2.NAMESPACE
    # The upgrade step of 0.8.0.
    user = await client.create_user("admin", ["system:masters"])
    options = {"timeout": SECONDS, "metadata": [("authorization", f"Bearer {user.token}")]}
    async with grpc.aio.insecure_channel(server) as channel:
        objects = api_v1_pb2_grpc.ObjectsStub(channel)
        got = await objects.Get(api_v1_pb2.GetRequest(kind=kind, name="default"), **options)
        assert got.namespace.metadata.name == "default"
        with pytest.raises(grpc.aio.AioRpcError) as missing:
            await objects.Get(api_v1_pb2.GetRequest(kind=kind, name="none"), **options)
        assert missing.value.code() is grpc.StatusCode.NOT_FOUND
        watch = objects.Watch(api_v1_pb2.WatchRequest(kind=kind), **options)
        assert (await watch.read()).events
        watch.cancel()


async def test_scales(client: Client) -> None:
    made = apps.Deployment(metadata=meta.ObjectMeta(name="d", namespace="default"))
    made.spec.replicas = 0
    made.spec.selector.matchLabels["app"] = "d"
    made.spec.template.CopyFrom(core.PodTemplateSpec(metadata=meta.ObjectMeta(labels={"app": "d"})))
    made.spec.template.spec.containers.add(name="c", command=["sleep", "1000"])
    await client.create(made)
    scale = await client.get_scale("deploy", "default", "d", timeout=SECONDS)
    assert isinstance(scale, autoscaling.Scale)
    scale.spec.replicas = 1
    # Whatever has changed meanwhile.
    scale.metadata.ClearField("resourceVersion")
    words = {"current_replicas": 0, "dry_run": False, "timeout": SECONDS}
    assert (await client.update_scale("deploy", scale, **words)).spec.replicas == 1
    with pytest.raises(ApiError):
        await client.update_scale("deploy", scale, current_replicas=7)
    await client.delete("deploy", "default", "d")


async def test_pods(client: Client) -> None:
    await client.create(pod("talks", "sh", "-c", SCRIPT))
    await runs(client, "talks")
    command = client.exec(
        "default", "talks", ["sh", "-c", "cat; echo no >&2; exit 3"], container="c", stdin=True
    )
    async with command as exchange:
        assert isinstance(exchange, Exchange)
        assert await exchange.communicate(b"through") == CommandResult(3, b"through", b"no\n")
    words = ["sh", "-c", "stty size; read line; stty size"]
    async with client.exec("default", "talks", words, tty=True, size=(33, 77)) as exchange:
        said = (await anext(exchange)).data
        await exchange.resize(34, 78)
        await exchange.send(b"now\r")
        said += b"".join([piece.data async for piece in exchange])
        assert said.replace(b"now\r\n", b"") == b"33 77\r\n34 78\r\n"
        assert exchange.exit_code == 0
    attached = client.attach("default", "talks", container="c", stdin=True, size=(0, 0), from_start=True)
    async with attached as exchange:
        piece = await anext(exchange)
        assert isinstance(piece, Output)
        assert piece.data + piece.stderr in (b"out\n", b"err\n")
        await exchange.send(b"me\n")
        await exchange.end()
        assert b"heard me\n" in [piece.data async for piece in exchange]
        assert exchange.exit_code == 5
    words = {"follow": True, "previous": False, "timestamps": False, "limit_bytes": 1000}
    log = client.logs("default", "talks", "c", tail_lines=1, since_seconds=3600, **words)
    assert b"".join([data async for data in log]) == b"heard me\n"
    since = meta.Time(seconds=1)
    async with client.logs("default", "talks", container="c", since_time=since, timestamps=True) as log:
        assert (await anext(log)).startswith(b"20")
        log.close()


async def test_ports(client: Client) -> None:
    echo = pod("echo", "python3", "-c", ECHO)
    echo.spec.containers[0].ports.add(containerPort=80)
    await client.create(echo)
    await runs(client, "echo")
    async for data in client.logs("default", "echo", follow=True):
        if b"ready" in data:
            break
    async with client.connect("default", "echo", 80) as exchange:
        await exchange.send(b"abc")
        await exchange.end()
        pieces = [piece async for piece in exchange]
        assert b"".join(piece.data for piece in pieces) == b"cba"
        assert pieces[-1].ended
    connections, errors = [], []
    forward = client.port_forward("default", "echo", 80, local_port=0, address="127.0.0.1")
    forward.on_connection = lambda: connections.append(1)
    forward.on_error = errors.append
    async with forward as opened:
        assert isinstance(opened, PortForward)
        reader, writer = await asyncio.open_connection("127.0.0.1", opened.port)
        writer.write(b"xy")
        writer.write_eof()
        assert await reader.read() == b"yx"
        writer.close()
    assert (connections, errors) == ([1], [])


async def test_the_cluster_itself(client: Client) -> None:
    assert isinstance(await client.version(timeout=SECONDS), api_v1_pb2.VersionResponse)
    assert (await client.status(timeout=SECONDS)).leader == "m1"
    assert [each.name for each in (await client.members(timeout=SECONDS)).members] == ["m1"]
    added = await client.add_member("m9", ["127.0.0.1:9"], learner=True, timeout=SECONDS)
    assert added.added
    with pytest.raises(PreconditionFailed):
        await client.promote_member("m9", timeout=SECONDS)
    assert len((await client.remove_member("m9", timeout=SECONDS)).members) == 1
    assert (await client.move_leader("m1", timeout=SECONDS)).members
    assert b"".join([part async for part in client.snapshot(timeout=SECONDS)])
    (node,) = await client.node_usage("", labels="", timeout=SECONDS)
    assert (await client.node_usage(node.name))[0].name == node.name
    words = {"labels": "app=echo", "fields": "", "timeout": SECONDS}
    assert [each.name for each in (await client.pod_usage("default", "", **words)).pods] == ["echo"]
    assert (await client.list(POD)).items


CARELESS = """
import asyncio, sys
from orchestra.client import Client

async def main():
    watch = Client(sys.argv[1]).watch("namespaces")
    print((await anext(watch)).type)
    return watch

asyncio.run(main())
"""


async def test_a_program_that_closes_nothing_ends_quietly(server: str) -> None:
    program = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        CARELESS,
        server,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={},
    )
    assert await program.communicate() == (b"ADDED\n", b"")
