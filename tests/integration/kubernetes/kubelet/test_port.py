"""The kubelet's port of a running cluster: its callers, its certificate, its pages and its limits."""

import asyncio
import contextlib
import json
import socket
import ssl
from types import SimpleNamespace

import aiohttp
import pytest
import pytest_asyncio

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Tls
from orchestra.aio.rpc.services import stub
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.objects.kinds import NODE
from orchestra.pb import access_v1_pb2 as access
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.masters.identity.files import IdentityFiles
from orchestra_agent.server.http.server import UNPROVEN_CONNECTIONS_MAX
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet import refusals
from tests.integration.test_metrics import samples
from tests.integration.test_pod_streams import run
from tests.scrapes import Scrape
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

FILL = 'echo begun; head -c 1040000 /dev/urandom >"$0/file"; echo filled; exec sleep infinity'


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory):
    """One node with the pod `web`, whose claim is nearly full. `http` verifies the node's certificate."""
    async with cluster_of(1, keep=False, agent_flags=["--node-log-dir=log"]) as (cluster, client):
        admin = await Kubectl.of_new_user(client, cluster.server, tmp_path_factory.mktemp("admin"))
        host = str(cluster.address("n1"))
        port = (await client.get(NODE, "", "n1")).status.daemonEndpoints.kubeletEndpoint.Port
        headers = {"Authorization": f"Bearer {admin.token}"}
        async with (
            refusals.api_session(admin) as api,
            aiohttp.ClientSession(
                f"https://{host}:{port}", connector=aiohttp.TCPConnector(ssl=admin.tls), headers=headers
            ) as http,
        ):
            spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
            claim = {"metadata": {"name": "data"}, "spec": spec}
            await refusals.create(api, "/api/v1/namespaces/default/persistentvolumeclaims", claim)
            volumes = [
                {"name": "d", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "scratch", "emptyDir": {}},
            ]
            mount = str(tmp_path_factory.mktemp("mount"))
            await run(
                client, "web", ["sh", "-c", FILL, mount], {"volumes": volumes},
                volumeMounts=[{"name": "d", "mountPath": mount}], readinessProbe={"exec": {"command": ["true"]}},
            )  # fmt: skip
            yield SimpleNamespace(
                cluster=cluster, client=client, admin=admin, api=api, http=http, host=host, port=port
            )


async def read(session: aiohttp.ClientSession, path: str) -> str:
    async with session.get(path) as response:
        assert response.status == 200, await response.text()
        return await response.text()


async def metrics_of(node, path: str = "/metrics") -> dict[str, float]:
    return samples(await read(node.http, path))


async def exchange(node, request: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(node.host, node.port, ssl=node.admin.tls)
    with contextlib.closing(writer):
        writer.write(request)
        return await reader.read()


async def test_callers_get_the_refusals_of_a_real_kubelet(node):
    async def issue(name: str, public_key: bytes) -> bytes:
        return (await node.client.create_user(name, public_key=public_key)).certificate.certificate

    address = f"{node.host}:{node.port}"
    callers = await refusals.make_callers(node.admin, issue, (node.admin.folder / "ca.crt").read_bytes())
    assert refusals.surprises(await refusals.answers(address, callers)) == []
    evasions = [f"GET {path}" for path in refusals.EVASIONS]
    assert set(await refusals.statuses(address, callers["metrics"], evasions)) == {403, 404}


async def test_a_revoked_certificate_is_refused(node, tmp_path):
    key = new_key()
    made = await node.client.create_user("gone", ["system:masters"], public_key=public_key_of(key))
    await node.client.revoke("user", "gone")
    (tmp_path / "gone.pem").write_bytes(made.certificate.certificate + key)
    caller = refusals.Caller("", refusals.client_tls(identity=tmp_path / "gone.pem"))
    assert await refusals.statuses(f"{node.host}:{node.port}", caller, ["GET /healthz"]) == [401]


async def test_the_certificate_names_only_the_node(node):
    _, writer = await asyncio.open_connection(node.host, node.port, ssl=node.admin.tls, server_hostname="n1")
    with contextlib.closing(writer):
        names = writer.get_extra_info("peercert")["subjectAltName"]
    assert names == (("DNS", "n1"), ("IP Address", node.host))
    with pytest.raises(ssl.SSLCertVerificationError):
        await asyncio.open_connection(
            node.host, node.port, ssl=node.admin.tls, server_hostname=CLUSTER_TLS_NAME
        )


async def test_the_serving_certificate_is_no_credential_at_a_master(node):
    own = IdentityFiles(node.cluster.data_dir / "n1").load_tls()
    async with open_channel(node.cluster.server, tls=own) as channel:
        issue = stub(channel, identity.DESCRIPTOR.services_by_name["Identity"]).IssueServingCertificate
        issued = await issue(identity.ServingCertificateRequest(address=node.host))
        with pytest.raises(CallError, match="does not list the address"):
            await issue(identity.ServingCertificateRequest(address="127.0.0.1"))
    serving = Tls(own.authorities, issued.certificate, own.key, server_name=own.server_name)
    async with open_channel(node.cluster.server, tls=serving) as channel:
        with pytest.raises(CallError, match="UNAVAILABLE"):
            await stub(channel, access.DESCRIPTOR.services_by_name["Reviews"]).WhoAmI(access.WhoAmIRequest())


async def test_a_filling_volume_meets_the_condition_of_the_alert(node):
    claim = '{namespace="default",persistentvolumeclaim="data"}'
    found = await until(
        lambda: metrics_of(node), lambda each: each.get(f"kubelet_volume_stats_used_bytes{claim}", 0) > 1e6
    )
    assert found[f"kubelet_volume_stats_capacity_bytes{claim}"] == 1 << 20
    assert found[f"kubelet_volume_stats_available_bytes{claim}"] < 0.03 * (1 << 20)
    assert found[f"kubelet_volume_stats_inodes_used{claim}"] == 1
    (pod,) = json.loads(await read(node.http, "/stats/summary"))["pods"]
    assert {each["name"]: each.get("pvcRef") for each in pod["volume"]} == {
        "d": {"name": "data", "namespace": "default"},
        "scratch": None,
    }
    (pod,) = json.loads(await read(node.http, "/stats/summary?only_cpu_and_memory=true"))["pods"]
    assert {"cpu", "memory"} <= pod.keys()
    assert not {"volume", "network", "ephemeral-storage"} & pod.keys()


async def test_metrics_count_what_the_agent_has_done(node):
    found = await metrics_of(node)
    assert found["kubelet_pod_start_duration_seconds_count"] == found["kubelet_running_pods"] == 1
    assert found['kubelet_runtime_operations_total{operation_type="start_container"}'] == 1
    assert found['kubelet_pod_worker_duration_seconds_count{operation_type="create"}'] == 1
    plugin = "kubernetes.io/local-volume"
    assert found[f'volume_manager_total_volumes{{plugin_name="{plugin}",state="actual_state_of_world"}}'] == 1
    mounts = f'operation_name="volume_mount",status="success",volume_plugin="{plugin}"'
    assert found[f"storage_operation_duration_seconds_count{{{mounts}}}"] == 1
    assert found["kubelet_certificate_manager_server_ttl_seconds"] > 13 * 24 * 3600
    assert found["kubelet_certificate_manager_client_ttl_seconds"] > 1000 * 365 * 24 * 3600
    probes = await until(lambda: read(node.http, "/metrics/probes"))
    assert Scrape(probes).total(
        "prober_probe_total", probe_type="Readiness", result="successful", container="c"
    )


async def test_no_series_is_on_two_pages_that_are_scraped_together(node):
    async def families(session, path: str) -> set[str]:
        return {line.split()[2] for line in (await read(session, path)).splitlines() if line[:6] == "# TYPE"}

    own = await families(node.http, "/metrics")
    cadvisor = await families(node.http, "/metrics/cadvisor")
    assert "container_cpu_usage_seconds_total" in cadvisor
    assert not own & cadvisor
    # Scrape jobs for Orchestra 0.5.0 find what they found then.
    assert "container_cpu_usage_seconds_total" in await families(node.api, "/api/v1/nodes/n1/proxy/metrics")


async def test_statusz_and_flagz_are_structured_on_request_and_hide_the_join_string(node):
    for session, prefix in ((node.http, ""), (node.api, "/api/v1/nodes/n1/proxy")):
        pages = {}
        for kind in ("Statusz", "Flagz"):
            accept = {"accept": f"application/json;g=config.k8s.io;v=v1beta1;as={kind}"}
            async with session.get(f"{prefix}/{kind.lower()}", headers=accept) as response:
                pages[kind] = await response.json()
        assert pages["Statusz"]["metadata"] == {"name": "kubelet"}
        assert {"/configz", "/healthz"} < set(pages["Statusz"]["paths"])
        assert pages["Flagz"]["flags"]["name"] == "n1"
        assert pages["Flagz"]["flags"]["join"] in ("", "CLASSIFIED")
    assert "\nname=m1\n" in await read(node.api, "/flagz")
    assert "/livez /metrics" in await read(node.api, "/statusz")


async def test_both_ways_have_the_same_pages(node):
    for path in ("/pods", "/runningpods/", "/configz", "/healthz?verbose", "/logs/pods/"):
        proxied = f"/api/v1/nodes/n1:{node.port}/proxy{path}"

        async def is_same(path: str = path, proxied: str = proxied) -> bool:
            return await read(node.http, path) == await read(node.api, proxied)

        # The pod may become ready between two requests.
        await until(is_same)
    (pod,) = json.loads(await read(node.http, "/pods"))["items"]
    assert (pod["metadata"]["name"], pod["status"]["phase"]) == ("web", "Running")
    for session, path in ((node.http, ""), (node.api, "/api/v1/nodes/n1/proxy")):
        async with session.get(f"{path}/metrics/resource") as response:
            assert response.headers["Content-Encoding"] == "gzip"
            line = next(each for each in (await response.text()).splitlines() if each.startswith("node_cpu"))
            # The name, the value and the timestamp.
            assert len(line.split()) == 3


async def test_container_logs(node):
    path = "/containerLogs/default/web/c"
    async with node.http.get(f"{path}?follow=true") as response:
        assert [await response.content.readline() for _ in range(2)] == [b"begun\n", b"filled\n"]
    assert await read(node.http, f"{path}?tailLines=1") == "filled\n"
    for target, status in (
        (f"{path}?tailLines=-1", 422),
        (f"{path}?tailLines=x", 400),
        (f"{path}?previous=true", 400),
        ("/containerLogs/default/web/other", 404),
        ("/containerLogs/other/web/c", 404),
    ):
        async with node.http.get(target) as response:
            assert response.status == status, target


async def test_malformed_and_oversized_requests_are_refused(node):
    assert (await exchange(node, b"GET /healthz\r\n\r\n")).startswith(b"HTTP/1.1 400 ")
    assert (await exchange(node, b"GET / HTTP/1.1\r\nX: " + b"x" * 40_000)).startswith(b"HTTP/1.1 431 ")
    assert await read(node.http, "/healthz") == "ok"


async def test_silent_connections_lock_nobody_out(node):
    with contextlib.ExitStack() as stack:
        silent = [
            stack.enter_context(
                socket.create_connection((node.host, node.port), source_address=("127.0.2.1", 0))
            )
            for _ in range(UNPROVEN_CONNECTIONS_MAX + 1)
        ]
        silent[0].setblocking(False)
        assert await asyncio.get_running_loop().sock_recv(silent[0], 1) == b""
        request = f"GET /healthz HTTP/1.0\r\nAuthorization: Bearer {node.admin.token}\r\n\r\n"
        assert (await exchange(node, request.encode())).endswith(b"\r\n\r\nok")


async def test_the_certificate_follows_a_new_authority(node):
    async def issuer() -> object:
        context = refusals.client_tls(IdentityFiles(node.cluster.data_dir / "n1").authorities.read_bytes())
        _, writer = await asyncio.open_connection(node.host, node.port, ssl=context)
        with contextlib.closing(writer):
            return writer.get_extra_info("peercert")["issuer"]

    before = await issuer()
    await node.client.rotate_authority()
    await until(issuer, lambda now: now != before)
    # A client that knows only the old authority still trusts the node.
    request = f"GET /healthz HTTP/1.0\r\nAuthorization: Bearer {node.admin.token}\r\n\r\n"
    assert (await exchange(node, request.encode())).endswith(b"ok")
