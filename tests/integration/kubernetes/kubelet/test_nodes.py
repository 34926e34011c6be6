"""The kubelet's port, the role label and the Leases of nodes that are set up in different ways."""

import asyncio
import socket

import pytest

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.services import stub
from orchestra.objects.kinds import LEASE, NODE, POD
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from orchestra.pb import identity_v1_pb2 as identity
from orchestra_agent.masters.identity.files import IdentityFiles
from tests.integration.clusters import PATIENT, cluster_of, patient_client
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet import refusals
from tests.integration.test_pod_streams import run
from tests.waiting import until, until_read


@pytest.mark.exhaustive
async def test_a_masters_node_with_a_taken_port_gets_its_label_and_another_port(tmp_path):
    with socket.create_server(("", 0)) as other:
        taken = other.getsockname()[1]
        # Among nodes on loopback, the one that has a master's name counts as being on its machine.
        flags = {"master_flags": [PATIENT, "--tls-san=n1"], "agent_flags": [f"--kubelet-port={taken}"]}
        async with cluster_of(1, **flags) as (cluster, client):
            node = await until(
                lambda: client.get(NODE, "", "n1"), lambda found: CONTROL_PLANE_LABEL in found.metadata.labels
            )
            port = node.status.daemonEndpoints.kubeletEndpoint.Port
            assert port not in (0, taken)
            admin = await Kubectl.of_new_user(client, cluster.server, tmp_path)
            caller = refusals.Caller(f"Bearer {admin.token}", admin.tls)
            assert await refusals.statuses(f"{cluster.address('n1')}:{port}", caller, ["GET /healthz"]) == [
                200
            ]
            assert (await client.get(LEASE, "kube-node-lease", "n1")).spec.holderIdentity == "n1"


@pytest.mark.exhaustive
async def test_the_port_is_left_to_a_pod_that_has_it_as_a_host_port(tmp_path):
    async def port() -> int:
        return (await client.get(NODE, "", "n1")).status.daemonEndpoints.kubeletEndpoint.Port

    async with cluster_of(1) as (cluster, client):
        usual = await port()
        ports = [{"containerPort": usual, "hostPort": usual}]
        await run(client, "webhook", ["sleep", "infinity"], ports=ports)
        other = await until(port, lambda found: found != usual)
        admin = await Kubectl.of_new_user(client, cluster.server, tmp_path)
        caller = refusals.Caller(f"Bearer {admin.token}", admin.tls)
        assert await refusals.statuses(f"{cluster.address('n1')}:{other}", caller, ["GET /healthz"]) == [200]
        await client.delete(POD, "default", "webhook")
        await until(port, lambda found: found == usual)


async def test_only_a_labeled_node_gets_a_masters_host_and_none_gets_the_clusters():
    async def omissions(address: str) -> str:
        claim = {"status": {"addresses": [{"type": "ExternalIP", "address": address}]}}
        await client.patch(NODE, "", "n1", claim, "merge", subresource="status")
        return " ".join((await issue(identity.ServingCertificateRequest(address=address))).omissions)

    flags = [PATIENT, "--tls-san=192.0.2.1", "--cluster-address=192.0.2.2"]
    async with cluster_of(1, master_flags=flags) as (cluster, client):
        own = IdentityFiles(cluster.data_dir / "n1").load_tls()
        async with open_channel(cluster.server, tls=own) as channel:
            issue = stub(channel, identity.DESCRIPTOR.services_by_name["Identity"]).IssueServingCertificate
            assert "lacks the label" in await omissions("192.0.2.1")
            await client.patch(NODE, "", "n1", {"metadata": {"labels": {CONTROL_PLANE_LABEL: ""}}}, "merge")
            assert await omissions("192.0.2.1") == ""
            assert "the cluster's API" in await omissions("192.0.2.2")
            assert "the cluster's API" in await omissions("127.0.0.1")


async def test_a_cluster_without_access_control_keeps_the_port_closed():
    async with cluster_of(1, master_flags=[PATIENT, "--insecure"]) as (cluster, client):
        assert (await client.get(NODE, "", "n1")).status.daemonEndpoints.kubeletEndpoint.Port == 0
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((str(cluster.address("n1")), 10250))


@pytest.mark.exhaustive
async def test_every_master_renews_the_leases_in_a_watch():
    async def renewals(server: str) -> None:
        async with patient_client(server) as client, client.watch(LEASE, "kube-node-lease") as watch:
            times = set()

            def has_advanced(event) -> bool:
                times.add(event.obj.spec.renewTime.seconds)
                return len(times) == 3

            await until_read(watch, has_advanced)

    async with cluster_of(1, masters=3) as (cluster, _):
        await asyncio.gather(*map(renewals, cluster.server.split(",")))
