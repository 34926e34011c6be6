"""Who is a member of the mesh, and what the agents are sent."""

import asyncio
from ipaddress import ip_address, ip_network

import pytest

from orchestra.base.errors import AlreadyExists, BadRequest, Forbidden, Invalid, NotFound, PreconditionFailed
from orchestra.features.mesh.control import administration
from orchestra.features.mesh.control.members import REGISTER_AGAIN_SECONDS
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import MESH_CIDR
from orchestra.objects.network.sites import MESH_KEY
from orchestra.objects.pods.isolation import IDS_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.keyring.store_layout import CREDENTIALS
from orchestra.store.mvcc.model import DeleteRange, Put
from tests.unit.features.mesh.control.machines import HOME, VM, cluster_of_sites, keys_of, settle, uplink

LAN_MASTER = "192.168.1.11"


async def test_a_second_site_starts_the_mesh_and_its_removal_ends_it():
    async with cluster_of_sites() as cluster:
        vm = await cluster.join("vm", f"{VM}/24", "hoster", public_address="192.0.2.1:9000")
        assert (vm.mesh, vm.encryption) == (None, wire.ClusterNetwork.ENCRYPTION_SITES)
        # This node gets no pod CIDR.
        pi = await cluster.join(
            "pi", "192.168.1.11/24", "home", source=HOME, labels={"orchestra.dev/network": "x"}
        )
        assert pi.mesh == vm.mesh
        assert (vm.mesh.cidr, vm.mesh.control_ports) == ("10.95.0.0/16", [7070, 7071])
        assert vm.members["vm"].endpoints == ["192.0.2.1:9000", f"{VM}:7072"]
        assert vm.members["pi"].endpoints == [f"{HOME}:7072"]
        for machine in (vm, pi):
            member = vm.members[machine.name]
            assert member.keys == machine.keys
            assert ip_address(member.address) in ip_network(vm.mesh.cidr)
            assert int(ip_address(member.address)) % 2 == 0
        await cluster.objects.delete(NODE, "", "pi")
        await settle()
        assert vm.mesh is None
        assert await cluster.objects.guarded_store.get(MESH_KEY) is None


async def test_a_new_leader_sends_the_same_mesh_without_a_write():
    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        before = vm.mesh, cluster.objects.store.revision
        await cluster.connect(vm)
        assert vm.mesh == before[0]
        await cluster.change_leader()
        await cluster.connect(vm)
        assert (vm.mesh, cluster.objects.store.revision) == before


async def test_keys_must_be_valid_and_unique():
    async with cluster_of_sites() as cluster:
        vm, pi, _ = await cluster.vm_and_pis()
        stolen = keys_of("other")
        stolen.next = vm.keys.current
        short = keys_of("other")
        short.current = b"short"
        for encoded in (stolen.SerializeToString(), short.SerializeToString(), b"\xff"):
            pi.uplink.mesh_keys = encoded
            pi.report()
            await settle()
            assert (vm.members["pi1"].keys, vm.members["vm"].keys) == (pi.keys, vm.keys)
        await administration.rotate_keys(cluster.hub.sites)
        pi.uplink.mesh_keys = keys_of("rotated").SerializeToString()
        pi.report()
        await settle()
        assert (vm.mesh.key_generation, vm.members["pi1"].keys) == (1, keys_of("rotated"))


async def test_overlapping_networks_use_mesh_addresses_permanently():
    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        await cluster.join(
            "shelf", "192.168.1.13/24", "home", source=HOME, labels={sites.SITE_LABEL: "shelf"}
        )
        assert not any(each.uses_mesh_address for each in vm.mesh.members)
        await cluster.join("friend", "192.168.1.11/24", "friend", source="192.0.2.1")
        assert [each.name for each in vm.mesh.members if not each.uses_mesh_address] == ["vm"]
        await cluster.objects.delete(NODE, "", "friend")
        await settle()
        assert vm.members["pi1"].uses_mesh_address


async def test_the_range_avoids_the_nodes_networks_and_is_then_protected():
    async with cluster_of_sites() as cluster:
        vm = await cluster.join("vm", f"{VM}/24", "hoster")
        await cluster.join("pi", "10.95.3.4/24", "home", source=HOME)
        assert vm.mesh.cidr == "10.94.0.0/16"

        async def set_range(text):
            await cluster.objects.mutate(
                SERVICE_CIDR,
                "",
                "kubernetes",
                lambda live: live.metadata.annotations.update({MESH_CIDR: text}),
            )

        with pytest.raises(Invalid, match="mesh encrypt off"):
            await set_range("10.50.0.0/16")
        await cluster.encrypt("off", force=True)
        with pytest.raises(Forbidden, match="the mesh range overlaps the pod range"):
            await set_range("10.244.0.0/20")
        await set_range("10.50.0.0/16")
        await cluster.encrypt("sites")
        assert vm.mesh.cidr == "10.50.0.0/16"


async def test_a_revoked_node_is_removed_at_once_although_it_is_offline():
    async with cluster_of_sites() as cluster:
        store = cluster.objects.guarded_store
        credential = Credential(id="c1", type=Credential.NODE, name="pi1")
        await store.commit([], [Put(CREDENTIALS + b"c1", credential.SerializeToString())])
        vm, pi, _ = await cluster.vm_and_pis()
        await pi.disconnect()
        await cluster.change_leader()
        await cluster.connect(vm)
        assert "pi1" in vm.members
        await store.commit([], [DeleteRange(CREDENTIALS + b"c1")])
        await asyncio.sleep(0.05)
        assert list(vm.members) == ["pi2", "vm"]


async def test_a_deleted_node_keeps_its_member_only_if_it_needs_it_or_is_a_master():
    async with cluster_of_sites() as cluster:
        vm, pi1, pi2 = await cluster.vm_and_pis()
        watcher = await cluster.join("pi3", "192.168.1.13/24", "home", source=HOME)
        before = vm.members
        for pi in (pi1, pi2):
            pi.arrival = pi.arrival._replace(source=before[pi.name].address)
        await cluster.connect(pi1, pi2)
        for name in ("vm", "pi1", "pi2"):
            await cluster.objects.delete(NODE, "", name)
        await settle()
        assert watcher.members == before
        await cluster.connect(pi1)
        await asyncio.sleep(REGISTER_AGAIN_SECONDS + 10)
        del before["pi2"]
        assert watcher.members == before


async def test_the_mesh_is_limited(monkeypatch):
    monkeypatch.setattr(sites, "MESH_MEMBERS_MAX", 3)
    async with cluster_of_sites() as cluster:
        _, pi, _ = await cluster.vm_and_pis()
        late = await cluster.join("late", "192.168.1.13/24", "home", source=HOME)
        assert "limited to 3 nodes" in late.refusal
        with pytest.raises(PreconditionFailed, match="3 members, which is the limit"):
            await cluster.invite("late", uplink("10.0.0.5/24", keys=keys_of("late")))
        await cluster.connect(pi)
        assert list(pi.members) == ["pi1", "pi2", "vm"]


async def test_the_setting_refuses_changes_that_cut_nodes_off():
    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        with pytest.raises(PreconditionFailed, match='"pi1" and "vm" could not reach each other through NAT'):
            await cluster.encrypt("off")
        await cluster.encrypt("off", force=True)
        assert (vm.mesh, vm.encryption) == (None, wire.ClusterNetwork.ENCRYPTION_OFF)
        assert [each.reason for each in (await cluster.status()).findings] == ["NotEncrypted"]
    async with cluster_of_sites(LAN_MASTER) as cluster:
        pi = await cluster.join("pi1", "192.168.1.11/24", "home")
        await cluster.encrypt("all")
        assert (list(pi.members), pi.encryption) == (["pi1"], wire.ClusterNetwork.ENCRYPTION_ALL)
        await cluster.encrypt("off")
        await cluster.join("laptop", "192.168.1.12/24", "home", labels={IDS_LABEL: "1"})
        with pytest.raises(PreconditionFailed, match=r"runs as root.*laptop"):
            await cluster.encrypt("all")
        with pytest.raises(BadRequest, match="must be off, sites or all"):
            await cluster.encrypt("on")


async def test_an_invited_machine_gets_the_keys_and_joins_through_the_mesh():
    async with cluster_of_sites(LAN_MASTER) as cluster:
        pi = await cluster.join("pi1", "192.168.1.11/24", "home")
        link = uplink("192.168.1.50/24", "cloud", VM, keys_of("vm"))
        mesh = await cluster.invite("vm", link)
        assert [(each.site, each.keys, each.uses_mesh_address) for each in mesh.members] == [
            ("default", pi.keys, True),
            ("vm", keys_of("vm"), True),
        ]
        assert await cluster.invite("vm", link) == mesh
        with pytest.raises(AlreadyExists, match='"vm" has these keys'):
            await cluster.invite("copy", link)
        await cluster.join(
            "vm", "192.168.1.50/24", "cloud", source=mesh.members[1].address, public_address=VM
        )
        await settle()
        assert await cluster.labels() == {"pi1": "default", "vm": "vm"}
        assert await cluster.invite("vm", link) == pi.mesh == mesh
        with pytest.raises(PreconditionFailed, match="revoke node/vm"):
            await administration.revoke_invitation(cluster.hub.sites, "vm")
        with pytest.raises(PreconditionFailed, match="vm could not reach the masters"):
            await cluster.encrypt("off")
        assert [each.reason for each in (await cluster.status()).findings] == ["MasterAddressOverlaps"]


async def test_an_unused_invitation_expires_or_is_revoked():
    async with cluster_of_sites(LAN_MASTER) as cluster:
        link = uplink(f"{VM}/24", keys=keys_of("vm"))
        with pytest.raises(PreconditionFailed, match="run an agent on a master's machine"):
            await cluster.invite("vm", link)
        pi = await cluster.join("pi1", "192.168.1.11/24", "home")
        await cluster.invite("vm", link, site="cloud", ttl_seconds=60)
        await settle()
        assert pi.members["vm"].site == "cloud"
        await asyncio.sleep(70)
        assert pi.mesh is None
        await cluster.invite("vm", link)
        await administration.revoke_invitation(cluster.hub.sites, "vm")
        await settle()
        assert pi.mesh is None
        with pytest.raises(NotFound):
            await administration.revoke_invitation(cluster.hub.sites, "vm")
        for name, bad in (("V M", link), ("vm", uplink(f"{VM}/24")), ("vm", uplink("", keys=keys_of("vm")))):
            with pytest.raises(BadRequest):
                await cluster.invite(name, bad)
