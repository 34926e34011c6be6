"""The plan that a node derives from the list of members, and its rotation of keys."""

import random
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh import files, keys
from orchestra_agent.features.mesh.context import MeshContext
from orchestra_agent.features.mesh.members import MeshPlan, plan_mesh
from orchestra_agent.features.mesh.membership import MeshMembership
from orchestra_agent.features.mesh.paths import PathFinder
from orchestra_agent.features.mesh.wireguard.config import DeviceState, PeerState
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.node.data_dir import MESH_INVITATION_FILE
from orchestra_agent.settings import AgentSettings

SITES = wire.ClusterNetwork.ENCRYPTION_SITES
ALL = wire.ClusterNetwork.ENCRYPTION_ALL
CURRENT, NEXT = b"c" * 32, b"n" * 32


def topology_of(machines: list[tuple[str, str, str]], encryption=SITES) -> Topology:
    topology = Topology()
    topology.cluster = wire.ClusterNetwork(
        pod_cidrs=["10.244.0.0/16"], service_cidrs=["10.96.0.0/16"], encryption=encryption
    )
    for number, (name, site, address) in enumerate(machines):
        cidrs = [f"10.244.{number}.0/24"]
        topology.nodes[name] = wire.NodeNetwork(name=name, site=site, address=address, pod_cidrs=cidrs)
    return topology


def plan_of(*others: tuple[str, str, str], encryption=SITES, revoked: str = "") -> MeshPlan:
    """Returns the plan of the node pi at home. Each other machine has a name, a site and an address."""
    machines = [("pi", "home", "192.168.1.10"), *others]
    mesh = pb.Mesh(cidr="10.95.0.0/16")
    for number, (name, site, address) in enumerate(machines, 1):
        if name != revoked:
            member = mesh.members.add(name=name, site=site, address=f"10.95.0.{2 * number}")
            member.local_address = address
            member.keys.CopyFrom(pb.Keys(current=CURRENT, next=NEXT))
    return plan_mesh(mesh, "pi", topology_of(machines, encryption), ip_interface("192.168.1.10/24"))


def membership_of(data_dir: Path, topology: Topology) -> MeshMembership:
    settings = AgentSettings("pi", [], data_dir)
    return MeshMembership(MeshContext(settings, KernelNames(1), topology, NodeAddress("", []), print), print)


def routed(plan: MeshPlan) -> list[set[str]]:
    groups = (plan.private_addresses, plan.public_addresses, plan.same_site_addresses)
    return [set(map(str, group)) for group in groups]


@pytest.mark.parametrize(("encryption", "on_lan"), [(SITES, set()), (ALL, {"192.168.1.11"})])
def test_the_setting_decides_whether_the_own_site_is_encrypted(encryption, on_lan):
    others = [("pi2", "home", "192.168.1.11"), ("vm", "vm", "203.0.113.5"), ("pc", "office", "10.0.0.2")]
    plan = plan_of(*others, encryption=encryption)
    assert routed(plan) == [{"10.0.0.2"}, {"203.0.113.5"}, on_lan]
    assert (ip_network("10.244.1.0/24") in plan.encrypted_cidrs) == bool(on_lan)


@pytest.mark.parametrize(
    "address",
    [
        "192.168.1.1",
        "192.168.1.10",
        "127.0.0.1",
        "169.254.169.254",
        "10.96.0.1",
        "10.244.0.5",
        "10.95.0.2",
        "255.255.255.255",
        "x",
    ],
)
def test_another_site_cannot_claim_a_local_or_a_cluster_address(address):
    plan = plan_of(("pc", "office", address))
    assert routed(plan) == [set(), set(), set()]
    assert set(map(str, plan.peers[0].networks)) == {"10.95.0.4/32", "10.244.1.0/24"}


def test_a_private_address_at_another_site_is_tried_if_no_other_endpoint_is_known():
    (peer,) = plan_of(("pc", "office", "10.0.0.2")).peers
    assert list(map(str, peer.endpoints)) == ["10.0.0.2:7072"]


@pytest.mark.parametrize(("address", "encrypted"), [("127.0.0.2", set()), ("192.168.1.11", {"pi2"})])
def test_a_node_on_loopback_routes_in_plaintext_only_within_its_machine(tmp_path, address, encrypted):
    topology = topology_of([("pi", "home", "127.0.0.1"), ("pi2", "home", address)], ALL)
    assert membership_of(tmp_path, topology).encrypted_nodes() == encrypted


def invitation(name: str = "pi", cidr: str = "10.95.0.0/16") -> bytes:
    return pb.Mesh(cidr=cidr, members=[pb.Member(name=name, address="10.95.0.2")]).SerializeToString()


@pytest.mark.parametrize(
    ("content", "is_used"),
    [
        pytest.param(invitation(), True, id="intact"),
        pytest.param(b"", False, id="empty"),
        pytest.param(invitation()[:-3], False, id="truncated"),
        pytest.param(invitation(name="other"), False, id="for another node"),
        pytest.param(invitation(cidr="10.0.0.0/16"), False, id="an address outside the range"),
    ],
)
async def test_only_a_usable_invitation_replaces_the_saved_members(tmp_path, caplog, content, is_used):
    topology = Topology()
    topology.mesh = saved = invitation(cidr="10.95.0.0/20")
    files.write(tmp_path, MESH_INVITATION_FILE, content)
    await membership_of(tmp_path, topology).open()
    assert topology.mesh == (content if is_used else saved)
    assert ("ignoring the invitation" not in caplog.text) == is_used


@pytest.mark.parametrize(("key", "is_awaited"), [(NEXT, True), (b"x" * 32, False)])
def test_only_the_announcement_of_the_next_key_makes_the_agent_poll_the_device(key, is_awaited):
    finder = PathFinder(plan_of(("vm", "vm", "203.0.113.5")), 0, random.Random(0))
    finder.due_probes(0)
    finder.on_probe(finder.plan.peers[0].probe_address, pb.Probe(new_key=key), 0)
    assert finder.is_step_due(0) == is_awaited


def test_an_address_that_two_members_claim_leads_to_neither():
    assert routed(plan_of(("a", "a", "10.0.0.2"), ("b", "b", "10.0.0.2")))[0] == set()


def test_the_addresses_of_a_revoked_node_stay_closed():
    plan = plan_of(("vm", "vm", "203.0.113.5"), revoked="vm")
    assert plan.peers == ()
    assert plan.public_addresses == {ip_address("203.0.113.5")}
    assert plan.encrypted_cidrs == {ip_network("10.244.1.0/24")}


def test_a_peer_moves_to_its_next_key_with_the_first_handshake_and_loses_the_old_one():
    finder = PathFinder(plan_of(("vm", "vm", "203.0.113.5")), 0, random.Random(0))
    before = finder.wanted_peers(DeviceState(b"", 0, {}), 0)
    assert before[CURRENT].allowed_ips
    assert not before[NEXT].allowed_ips
    after = finder.wanted_peers(DeviceState(b"", 0, {NEXT: PeerState(handshake_at=1)}), 1)
    assert after.keys() == {NEXT}
    assert after[NEXT].allowed_ips == before[CURRENT].allowed_ips


def test_a_silent_peer_is_also_tried_with_its_next_key():
    finder = PathFinder(plan_of(("vm", "vm", "203.0.113.5")), 0, random.Random(0))
    for now in range(15):
        finder.due_probes(now)
    wanted = finder.wanted_peers(DeviceState(b"", 0, {}), 15)
    assert wanted[NEXT].keepalive_seconds
    assert str(wanted[NEXT].endpoint) == "203.0.113.5:7072"


def snapshot(topology: Topology, site_of_other: str) -> None:
    sent = topology_of([("pi", "home", "192.168.1.10"), ("other", site_of_other, "10.0.0.2")])
    batch = wire.Orders.FromString(sent.dump())
    batch.synced = True
    topology.start_list()
    topology.handle(batch)


def test_a_snapshot_without_the_mesh_ends_it_only_if_the_nodes_need_none():
    topology = Topology()
    topology.mesh = b"members"
    snapshot(topology, "office")
    assert topology.mesh == b"members"
    snapshot(topology, "home")
    assert topology.mesh == b""


@pytest.mark.parametrize(
    ("days", "generation", "reaches_all", "is_due"),
    [(29, 1, True, False), (31, 1, True, True), (31, 1, False, False), (61, 1, False, True), (0, 2, False, True),
     (-31, 1, True, True), (-20_000, 1, False, False)],
)  # fmt: skip
def test_keys_rotate_monthly_or_on_request_and_wait_for_absent_members(days, generation, reaches_all, is_due):
    pair = keys.KeyPair(b"", b"")
    own = keys.NodeKeys(pair, pair, since=0, generation=1)
    assert keys.is_rotation_due(own, generation, days * 86400, reaches_all) == is_due
