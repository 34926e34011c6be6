"""Which site a node gets."""

import asyncio
from itertools import permutations

import pytest

from orchestra.aio.rpc.arrival import Arrival
from orchestra.features.mesh.control.assigner import PUBLIC_ADDRESS_SECONDS
from orchestra.objects.exposure.nodes import public_address_of
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network.ranges import ENCRYPTION
from orchestra.objects.network.sites import MESH_KEY, SITE_LABEL, UPLINK_ANNOTATION
from orchestra.objects.pods.isolation import RUNTIME_LABEL
from tests.unit.features.mesh.control.machines import HOME, VM, cluster_of_sites, keys_of, settle, uplink

LAN_MASTER = "192.168.1.2"
# By name: the master's advertised address, its own address if that differs, and the machines of each site as
# (interface, router, source). Without a source, the connection arrives from the machine's own address.
LAYOUTS = {
    "lan, loopback and a routed network": (LAN_MASTER, "", [
        [("192.168.1.2/24", "home", "127.0.0.1"), ("192.168.1.3/24", "home", ""), ("10.8.0.2/24", "vpn", "")],
    ]),
    "lan behind a load balancer": (LAN_MASTER, "", [
        [("192.168.1.3/24", "", "192.168.1.99"), ("192.168.1.4/24", "", "192.168.1.99")],
    ]),
    "public master and a home": (VM, "", [
        [(f"{VM}/24", "hoster", "")], [("192.168.1.3/24", "home", HOME), ("192.168.1.4/24", "home", HOME)],
    ]),
    "public neighbours at a hoster": (VM, "", [[(f"{VM}/24", "hoster", "")], [("203.0.113.6/24", "hoster", "")]]),
    "two homes with one range behind one carrier": (VM, "", [
        [("192.168.1.3/24", "home", HOME)], [("192.168.1.3/24", "neighbour", HOME)],
    ]),
    "clouds with one range and one router": (VM, "10.0.0.4", [
        [("10.0.0.4/24", "cloud", VM), ("10.0.0.5/24", "cloud", "")], [("10.0.0.4/24", "cloud", HOME)],
    ]),
    "master behind a forwarded port": (LAN_MASTER, "", [
        [("192.168.1.3/24", "cloud", "")], [("192.168.1.4/24", "cloud", HOME)],
    ]),
    "tunnel to a master behind NAT": (LAN_MASTER, "", [
        [("192.168.1.2/24", "home", "127.0.0.1"), ("192.168.1.3/24", "home", "")],
        [(f"{VM}/24", "hoster", "127.0.0.1")],
    ]),
    "reverse proxy on a public master": (VM, "", [[(f"{VM}/24", "hoster", "")], [("192.0.2.9/24", "other", VM)]]),
    "home behind a reverse proxy on a public master": (VM, "", [
        [(f"{VM}/24", "hoster", "")], [("192.168.1.3/24", "home", "127.0.0.1"), ("192.168.1.4/24", "home", VM)],
    ]),
    "proxy that dials the public address of a master behind NAT": (VM, "10.0.0.4", [
        [("10.0.0.4/24", "cloud", VM)], [("192.168.1.3/24", "home", VM)],
    ]),
    "tunnels from the master's own range and from another": (LAN_MASTER, "", [
        [("192.168.1.3/24", "home", "")], [("192.168.1.4/24", "friend", LAN_MASTER)],
        [("10.1.1.5/24", "", "127.0.0.1")],
    ]),
    "lan behind a load balancer on the master": (LAN_MASTER, "", [
        [("192.168.1.2/24", "home", ""), ("192.168.1.3/24", "home", LAN_MASTER), ("192.168.1.4/24", "home", "::1")],
    ]),
    "lan without a router behind such a load balancer": (LAN_MASTER, "", [
        [("192.168.1.3/24", "", LAN_MASTER), ("192.168.1.4/24", "", "127.0.0.1")],
    ]),
    "ipv6 lan": ("2001:db8::2", "", [[("2001:db8::2/64", "", ""), ("2001:db8::3/64", "", "")]]),
}  # fmt: skip


@pytest.mark.parametrize("layout", LAYOUTS)
async def test_the_sites_are_right_in_every_order_of_registration(layout):
    master, own_address, groups = LAYOUTS[layout]
    machines = {f"n{site}-{at}": each for site, group in enumerate(groups) for at, each in enumerate(group)}
    for order in permutations(machines):
        async with cluster_of_sites(master) as cluster:
            for name in order:
                interface, router, source = machines[name]
                machine = cluster.machine(name, interface, router, source=source)
                machine.arrival = machine.arrival._replace(destination=own_address or master)
                await cluster.connect(machine)
            labels = await cluster.labels()
            pairs = {(name[:2], site) for name, site in labels.items()}
            assert len(pairs) == len(set(labels.values())) == len(groups), (order, labels)
            assert (cluster.hub.sites.mesh is not None) == (len(groups) > 1)


@pytest.mark.parametrize("master", ["127.0.0.1", LAN_MASTER])
async def test_the_boot_id_tells_the_masters_own_machine_from_one_behind_a_proxy(master):
    async with cluster_of_sites(master) as cluster:
        # The boot ID of a `Machine` is its name.
        cluster.hub.sites.boot_id = "own"
        await cluster.join("m1", "127.0.0.1/32")
        await cluster.join("own", "10.8.0.2/24", "vpn", source="127.0.0.1")
        await cluster.join("remote", "10.9.0.2/24", "office", source="127.0.0.1")
        assert await cluster.labels() == {"m1": "default", "own": "default", "remote": "remote"}


@pytest.mark.parametrize("source", ["127.0.0.1", LAN_MASTER])
async def test_a_machine_behind_a_tunnel_needs_an_address_of_its_own(source):
    async with cluster_of_sites(LAN_MASTER) as cluster:
        cluster.hub.sites.boot_id = "own"
        await cluster.join("own", "127.0.0.1/32", source=source)
        vm = await cluster.join("vm", "127.0.0.1/32", source=source)
        assert "--address" in vm.refusal
        assert await cluster.labels() == {"own": "default"}
        vm.uplink = uplink(f"{VM}/24", "hoster")
        await cluster.connect(vm)
        assert await cluster.labels() == {"own": "default", "vm": "vm"}


async def test_machines_that_register_together_share_a_site_from_their_first_route():
    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        assert vm.sites_seen == {"vm": {"vm"}, "pi1": {"pi1"}, "pi2": {"pi1"}}


async def test_a_site_costs_no_write():
    async def writes(encryption, has_uplink):
        async with cluster_of_sites(LAN_MASTER, encryption) as cluster:
            before = cluster.objects.store.revision
            machines = [cluster.machine(f"n{each}", f"192.168.1.1{each}/24", "home") for each in range(3)]
            for machine in machines:
                machine.uplink = machine.uplink if has_uplink else None
            await cluster.connect(*machines)
            await cluster.change_leader()
            await cluster.connect(*machines)
            assert await cluster.objects.guarded_store.get(MESH_KEY) is None
            return cluster.objects.store.revision - before, set((await cluster.labels()).values())

    without, no_labels = await writes("", has_uplink=False)
    assert no_labels == {None}
    assert await writes("sites", has_uplink=True) == (without, {"default"})
    assert await writes("sites", has_uplink=False) == (without, {"default"})


async def test_a_site_changes_only_when_the_machine_is_carried_away():
    async with cluster_of_sites() as cluster:
        vm, _, pi = await cluster.vm_and_pis()
        for interface, router, source, site in (
            ("192.168.1.12/24", "home", "198.51.100.8", "pi1"),
            ("192.168.1.77/24", "", "198.51.100.8", "pi1"),
            ("192.168.1.77/24", "home", vm.members["pi2"].address, "pi1"),
            ("192.168.1.77/24", "new router", "198.51.100.8", "pi1"),
            ("192.168.1.77/24", "friend", "198.51.100.99", "pi2"),
            ("192.168.1.12/24", "home", HOME, "pi1"),
        ):
            await asyncio.sleep(PUBLIC_ADDRESS_SECONDS)
            pi.uplink = uplink(interface, router)
            pi.arrival = pi.arrival._replace(source=source)
            await cluster.connect(pi)
            assert (await cluster.labels())["pi2"] == vm.members["pi2"].site == site, (interface, router)
        # A session through the mesh survives a move.
        pi.arrival = pi.arrival._replace(source=vm.members["pi2"].address)
        await cluster.connect(pi)
        pi.uplink = uplink("10.1.1.5/24", "office")
        pi.report()
        await settle()
        assert (vm.members["pi2"].site, vm.members["pi2"].local_address) == ("pi2", "10.1.1.5")


async def test_a_node_that_has_started_before_its_network_stays_at_its_site():
    async with cluster_of_sites(LAN_MASTER) as cluster:
        await cluster.join("first", "192.168.1.3/24", "home")
        await cluster.join("known", "10.8.0.2/24", "vpn")
        for name, address in (("known", "10.8.0.2"), ("new", "10.9.0.2")):
            machine = await cluster.join(name, "127.0.0.1/32", source=address)
            machine.uplink = uplink(f"{address}/24", "vpn")
            machine.report()
            await settle()
        assert set((await cluster.labels()).values()) == {"default"}
        assert cluster.hub.sites.mesh is None


async def test_simulated_nodes_are_at_the_masters_site_wherever_they_connect_from():
    async with cluster_of_sites() as cluster:
        await cluster.join("vm", f"{VM}/24", "hoster")
        for name in ("sim1", "sim2"):
            machine = cluster.machine(name, "", source=HOME, labels={RUNTIME_LABEL: "simulated"})
            machine.uplink = None
            await cluster.connect(machine)
        assert await cluster.labels() == {"vm": "vm", "sim1": "vm", "sim2": "vm"}
        assert cluster.hub.sites.mesh is None
        await cluster.join("pi", "192.168.1.11/24", "home", source=HOME)
        assert not (await cluster.status()).findings


@pytest.mark.parametrize("other_site", ["other", "vm"])
@pytest.mark.parametrize("is_edited", [False, True], ids=["mesh encrypt", "edited annotation"])
async def test_the_sites_of_an_upgraded_cluster_take_effect_only_with_the_encryption(is_edited, other_site):
    async with cluster_of_sites(encryption="") as cluster:
        vm = await cluster.join("vm", f"{VM}/24", "hoster")
        interface = "203.0.113.6/24" if other_site == "other" else f"{VM}/24"
        offline = await cluster.join("other", interface, "hoster")
        await offline.disconnect()
        assert await cluster.labels() == {"vm": None, "other": None}
        assert vm.sites_seen == {"vm": {""}, "other": {""}}
        if is_edited:
            await cluster.objects.mutate(
                SERVICE_CIDR,
                "",
                "kubernetes",
                lambda live: live.metadata.annotations.update({ENCRYPTION: "sites"}),
            )
            await settle()
        else:
            await cluster.encrypt("sites")
        assert await cluster.labels() == {"vm": "vm", "other": other_site}
        assert vm.sites_seen == {"vm": {"", "vm"}, "other": {"", other_site}}


async def test_the_users_label_wins_and_its_removal_exposes_nothing():
    async with cluster_of_sites() as cluster:
        vm = await cluster.join("vm", f"{VM}/24", "hoster")
        await cluster.objects.mutate(
            NODE, "", "vm", lambda node: node.metadata.labels.update({SITE_LABEL: "cloud"})
        )
        pi = await cluster.join("pi1", "192.168.1.11/24", "home", source=HOME, labels={SITE_LABEL: "home"})
        await cluster.join("pi2", "192.168.1.12/24", "home", source=HOME)
        vm.uplink = uplink("192.0.2.1/24", "other hoster")
        await cluster.connect(vm, pi)
        assert await cluster.labels() == {"vm": "cloud", "pi1": "home", "pi2": "home"}
        for name in ("vm", "pi2"):
            await cluster.objects.mutate(NODE, "", name, lambda node: node.metadata.labels.clear())
        await settle()
        assert "" not in pi.sites_seen["vm"] | pi.sites_seen["pi2"]
        assert pi.members["vm"].site != pi.members["pi2"].site


async def test_a_machine_behind_a_member_joins_that_members_site():
    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        await cluster.join("guest", "172.17.0.2/16", "bridge", source=vm.members["pi2"].address)
        assert (await cluster.labels())["guest"] == "pi1"


async def test_a_flapping_public_address_is_stored_once_a_minute():
    async with cluster_of_sites() as cluster:
        vm, pi, _ = await cluster.vm_and_pis()
        before = cluster.objects.store.revision
        for number in range(20):
            pi.arrival = pi.arrival._replace(source=f"192.0.2.{number + 1}")
            await cluster.connect(pi)
        # One write of the Node, and one of the mesh.
        assert cluster.objects.store.revision - before == 2
        await asyncio.sleep(PUBLIC_ADDRESS_SECONDS + 1)
        assert vm.members["pi1"].endpoints == ["192.0.2.20:7072"]


@pytest.mark.parametrize(
    "text", ["", "=", "interface=x public=%", "interface=::/0 endpoint=[:1 site=a", "é" * 999]
)
async def test_invalid_evidence_does_not_disturb_the_others(text):
    async with cluster_of_sites() as cluster:
        vm, pi, _ = await cluster.vm_and_pis()
        await cluster.objects.mutate(
            NODE, "", "pi2", lambda node: node.metadata.annotations.update({UPLINK_ANNOTATION: text})
        )
        pi.uplink = uplink(text, public_address=text)
        pi.arrival = Arrival(text, text, text)
        await cluster.connect(pi)
        await cluster.join("pi3", "192.168.1.13/24", "home", source=HOME)
        assert {name: each.site for name, each in vm.members.items()} == await cluster.labels()
        assert not (await cluster.status()).findings


async def test_a_node_with_an_invalid_site_in_its_annotation_does_not_block_the_mesh():
    def edit(node):
        node.metadata.annotations[UPLINK_ANNOTATION] = "site=no/label"
        del node.metadata.labels[SITE_LABEL]

    async with cluster_of_sites() as cluster:
        vm, _, _ = await cluster.vm_and_pis()
        await cluster.objects.mutate(NODE, "", "pi2", edit)
        await cluster.join("pi3", "192.168.1.13/24", "home", source=HOME)
        assert "pi3" in vm.members


async def test_a_dns_name_is_the_first_endpoint_and_does_not_divide_a_site():
    name = f"{'a' * 63}.{'b' * 63}.example.org"
    async with cluster_of_sites() as sites:
        vm = await sites.join("vm", f"{VM}/24", "hoster")
        link = uplink("192.168.1.11/24", "home", f"{name}:4000", keys_of("pi1"))
        await sites.encrypt("all")
        await sites.invite("pi1", link)
        await sites.join("pi1", "192.168.1.11/24", "home", source=HOME, public_address=f"{name}:4000")
        await sites.join("pi2", "192.168.1.12/24", "home", source=HOME)
        assert vm.members["pi1"].endpoints == [f"{name}:4000", f"{HOME}:4000", f"{HOME}:7072"]
        assert vm.members["pi1"].site == vm.members["pi2"].site


async def test_the_exit_of_a_full_tunnel_is_no_public_address_even_after_the_tunnel_has_gone():
    async with cluster_of_sites() as sites:
        vm, _, pi2 = await sites.vm_and_pis()
        pi2.uplink.has_full_tunnel = True
        pi2.arrival = pi2.arrival._replace(source="192.0.2.9")
        await sites.connect(pi2)
        pi2.uplink.has_full_tunnel = False
        pi2.report()
        await settle()
        assert vm.members["pi2"].endpoints == [f"{HOME}:7072"]


async def test_a_clouds_vm_that_joins_a_home_through_a_vpn_is_no_part_of_the_home():
    async with cluster_of_sites(LAN_MASTER) as cluster:
        machines = [
            cluster.machine("pi", "192.168.1.3/24", "home"),
            cluster.machine("guest", "10.8.0.2/24", "vpn"),
            cluster.machine("edge", "172.31.0.5/20", "cloud", source=VM),
            cluster.machine("edge2", "172.31.0.6/20", "cloud", source=VM),
        ]
        for machine in machines:
            machine.uplink.is_in_cloud = machine.name != "pi"
            await cluster.connect(machine)
        nodes = [await cluster.objects.get(NODE, "", each.name) for each in machines]
        assert [public_address_of(each) for each in nodes] == ["none", "own", "nat", "nat"]
