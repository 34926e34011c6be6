"""`orchestra mesh`, doctor and revocation on real masters. The agents are simulated, and run no WireGuard."""

import json

import pytest

from orchestra.base.errors import Forbidden, NotFound, Unavailable
from orchestra.objects.kinds import NODE
from orchestra.objects.network.sites import SITE_LABEL
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.clusters import PATIENT, cluster_of, patient_client
from tests.integration.etcd_server import EtcdServer
from tests.integration.mesh_members import Member, break_path, running, three_sites
from tests.needs import needs
from tests.unit.features.mesh.control.machines import keys_of, uplink
from tests.waiting import until


def rows(text):
    return [" ".join(line.split()) for line in text.splitlines()]


async def test_the_commands_show_and_change_the_mesh(tmp_path):
    async with secure_master(tmp_path, PATIENT, "--mesh-cidr=10.77.0.0/20") as master:
        assert "Mesh: not needed with one site" in rows(await master.good("mesh status"))
        assert "has no mesh" in (await master.run("mesh rotate-keys"))[2]
        async with three_sites(master.address) as (vm, _, pi2, _):
            shown = rows(await master.good("mesh status"))
            assert shown[1:3] == [
                "Sites: cloud (1 node), home (2 nodes), office (1 node)",
                "Mesh: 10.77.0.0/20",
            ]
            assert "desk pi1 relayed by vm 30 ms - yes" in shown
            assert "pi1 pi2 LAN 0.4 ms 192.168.1.12:7072 no" in shown
            assert f"{SITE_LABEL}=home" in await master.good("describe node pi1")

            break_path(vm, pi2)
            code, out, _ = await master.run("mesh status -o json")
            (finding,) = json.loads(out)["findings"]
            assert (code, finding["reason"]) == (1, "PathDown")
            code, out, _ = await master.run("doctor")
            assert "FATAL node/pi2: No path between pi2 and vm: no handshake <b>yet</b> [2J." in rows(out)
            assert "Remedy: Allow packets from pi2 to UDP port 7072 at 203.0.113.5 (vm)" in out
            assert "desk vm through NAT 9.0 ms 203.0.113.5:7072 yes" in rows(out)

            assert "4 nodes switch" in await master.good("mesh rotate-keys")
            await until(lambda: vm.mesh.key_generation == 1)
            await master.owner.invite_to_mesh("new", uplink("192.0.2.9/24", keys=keys_of("new")))
            assert "new new Invited (23h left)" in " ".join(
                rows((await master.run("mesh status"))[1])
            ).replace("24h", "23h")
            assert "new could not reach the masters. --force" in (await master.run("mesh encrypt off"))[2]
            await master.good("mesh revoke-invitation new")

            viewer = master.client(await master.user("viewer", "view"))
            for call in (viewer.mesh_status, viewer.rotate_mesh_keys, lambda: viewer.set_encryption("off")):
                with pytest.raises(Forbidden):
                    await call()

            await master.good("revoke node/pi2")
            await until(lambda: vm.member_names == ["desk", "pi1", "vm"])
            assert "changed from sites to off" in await master.good("mesh encrypt off --force")
            await until(lambda: vm.mesh is None)
            assert "their traffic is not encrypted" in (await master.run("doctor"))[1]


async def test_a_backup_restores_the_members(tmp_path):
    async with secure_master(tmp_path / "old", PATIENT) as master, three_sites(master.address) as (vm, *_):
        members = list(vm.mesh.members)
        await master.good(f"snapshot keys {tmp_path}/keys")
        await master.good(f"snapshot save {tmp_path}/full")
    restore = f"snapshot restore {tmp_path}/full --data-dir {tmp_path}/new --key-file {tmp_path}/keys"
    code, _, err = await typed(restore)
    assert code == 0
    assert "Warning: the cluster has several sites" in err
    async with secure_master(tmp_path / "new", PATIENT) as master:
        status = await until(master.owner.mesh_status, retry_on=Unavailable)
        assert [each.member for each in status.members] == members
        assert "NotConnected" in await master.good("mesh status")


async def test_the_mesh_outlives_its_leader_and_loses_a_revoked_masters_machine():
    async with (
        cluster_of(0, masters=3, master_flags=[PATIENT]) as (cluster, client),
        three_sites(cluster.server) as (vm, *_),
    ):
        before = vm.mesh
        await client.move_leader("")
        await until(lambda: vm.mesh is not before and vm.mesh == before)
        members = (await client.members()).members
        stolen = [each for each in members if not each.leader][-1]
        # Both arrive over loopback from other networks, as through a proxy. So each gets a site of its own.
        own = Member(stolen.name, "10.2.0.1/24", "", cluster.server)
        other = Member("other", "10.3.0.1/24", "", cluster.server)
        async with running([own, other], members[0].api_address):
            await until(lambda: {own.name, other.name} <= set(vm.member_names))
            for name in (own.name, other.name):
                # A node joins the mesh before its Node object is created.
                node = await until(lambda name=name: client.get(NODE, "", name), retry_on=NotFound)
                assert node.metadata.labels[SITE_LABEL] == name
            for each in members:
                async with patient_client(each.api_address) as direct:
                    assert len((await direct.mesh_status()).members) == 6
            await client.revoke("master", stolen.name)

            async def names():
                return [each.member.name for each in (await client.mesh_status()).members]

            await until(
                names, lambda found: found == ["desk", "other", "pi1", "pi2", "vm"], retry_on=Unavailable
            )


@pytest.mark.exhaustive
@needs("etcd")
async def test_masters_on_etcd_keep_a_mesh(tmp_path):
    etcd = EtcdServer(tmp_path)
    etcd.start()
    try:
        async with (
            cluster_of(0, store=f"etcd://{etcd.address}") as (cluster, client),
            three_sites(cluster.server) as (vm, *_),
        ):
            await client.revoke("node", "pi2")
            await until(lambda: vm.member_names == ["desk", "pi1", "vm"])
    finally:
        etcd.kill()
