"""The kubelet's port, the role label and the Leases of nodes that are set up in different ways."""

import asyncio
import socket

import pytest

from orchestra.objects.kinds import LEASE, NODE
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from tests.integration.clusters import PATIENT, cluster_of, patient_client
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet import refusals
from tests.waiting import until, until_read

pytestmark = pytest.mark.exhaustive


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


async def test_a_cluster_without_access_control_keeps_the_port_closed():
    async with cluster_of(1, master_flags=[PATIENT, "--insecure"]) as (cluster, client):
        assert (await client.get(NODE, "", "n1")).status.daemonEndpoints.kubeletEndpoint.Port == 0
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((str(cluster.address("n1")), 10250))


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
