"""The decisions of a fleet with several sites, on a model of NAT."""

from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.master_question import is_on_own_lan
from orchestra.features.mesh.hosts import topology
from orchestra.features.mesh.hosts.checks import implementation_problems, mesh_firewall_problems
from orchestra.features.mesh.hosts.status import pair_that_needs, path_problems
from orchestra.features.mesh.hosts.topology import SurveyedHost, masters_at_other_sites
from orchestra.features.mesh.model import invitations
from orchestra.hosts.doctor.between_hosts import ExaminedHost, between_hosts_problems, paths_to_probe
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import find_dropping_chains
from orchestra.hosts.doctor.purpose import WIREGUARD_PORT, MachinePurpose
from orchestra.hosts.fleet import plans
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import Installation, Place
from orchestra.hosts.fleet.recognizing import with_installed_settings
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.install.plan import is_beside_a_master
from orchestra.objects.network.sites import is_public
from orchestra.pb import mesh_v1_pb2 as mesh

BOTH = frozenset(("master", "agent"))
AGENT = frozenset(("agent",))
PUBLIC = "203.0.113.5"
NAME = "home.example.org"


def host(name, address, router, roles=BOTH, installed=frozenset(), **fields):
    networks = (IPv4Network(f"{address}/24", strict=False),)
    facts = MachineFacts(
        address=address, addresses=frozenset([address]), networks=networks, router_mac=router
    )
    fields.setdefault("dialled_address", address)
    return SurveyedHost(name, address, facts, MachinePurpose(roles, installed), **fields)


VM = host("vm", "172.31.0.9", "cloud", dialled_address=PUBLIC)
PI1 = host("pi1", "192.168.1.11", "home")
PI2 = host("pi2", "192.168.1.12", "home")
GARAGE = host("pi3", "192.168.1.11", "garage", AGENT, dialled_address="203.0.113.9", is_standard_port=False)


def survey(*hosts, is_blocked=lambda probe: False, is_routed=False):
    """Only PUBLIC and NAME lead to a host from outside. Returns the places, and the problems by host."""
    lans = topology.group_by_lan(hosts)
    answers = {}
    for probe in topology.plan_probes(hosts, lans):
        if is_public(probe.address):
            seen = "198.51.100.1" if probe.address == PUBLIC else ""
        elif probe.address == NAME:
            seen = "198.51.100.1"
        else:
            seen = hosts[probe.source].address if is_routed else ""
        answers[probe] = "" if is_blocked(probe) else seen
    places = topology.locate(hosts, lans, answers)
    return places, {hosts[at].name: each for at, each in topology.site_problems(hosts, places, answers)}


def test_one_lan_needs_no_probe_also_if_its_router_is_unknown():
    assert topology.group_by_lan([PI1, PI2]) == [0, 0]
    unknown = [
        each._replace(facts=replace(each.facts, router_mac="", ssh_client="192.168.1.2"))
        for each in (PI1, PI2)
    ]
    assert topology.group_by_lan(unknown) == [0, 0]
    assert survey(PI1, PI2) == ([Place(), Place()], {})


def test_a_new_master_at_a_site_without_one_is_named():
    def remote(*hosts):
        return masters_at_other_sites(hosts, survey(*hosts)[0])

    def joined(each):
        return each._replace(purpose=MachinePurpose(BOTH, BOTH))

    assert remote(VM, PI1, PI2) == remote(VM, PI1) == remote(joined(PI1), VM) == ["vm"]
    assert remote(joined(VM), PI1, PI2) == ["pi1", "pi2"]
    assert remote(joined(PI1)._replace(site_label="a"), PI2._replace(site_label="b")) == ["pi2"]
    assert remote(PI1, PI2, GARAGE) == remote(VM, GARAGE) == remote(joined(VM), joined(PI1), PI2) == []


@pytest.mark.parametrize(
    ("address", "master", "expected"),
    [
        ("192.168.1.12", "192.168.1.11:7070", True),
        ("192.168.1.12", "203.0.113.5:7070", False),
        ("192.168.1.12", "home.example.org:7070", False),
        ("192.168.1.12", "[2001:db8::1]:7070", False),
        ("203.0.113.6", "203.0.113.5:7070", False),
        ("172.31.0.9", "10.8.0.1:7070", False),
    ],
)
def test_only_a_master_on_the_own_lan_is_known_to_share_the_site(address, master, expected):
    networks = IPv4Network(f"{address}/24", strict=False), IPv4Network("10.8.0.0/24")
    facts = MachineFacts(address="10.8.0.2", default_address=address, networks=networks)
    assert is_beside_a_master(facts, [master]) is expected


def test_a_master_that_joins_by_hand_asks_unless_another_is_on_its_lan():
    networks = [IPv4Network("192.168.1.0/24"), IPv4Network("198.51.100.0/24")]
    hosts = ("192.168.1.5", "127.0.0.1", "192.168.2.5", "198.51.100.7", "[fd00::1]", "pi.example.org")
    assert [host for host in hosts if is_on_own_lan([f"{host}:7070"], networks)] == [*hosts[:2]]


def test_routed_networks_are_one_site():
    assert survey(PI1, host("nas", "10.0.0.5", "other"), is_routed=True) == ([Place(), Place()], {})


def test_a_vm_behind_nat_gets_the_address_that_ssh_has_dialled():
    places, problems = survey(PI1, VM, PI2)
    assert (places, problems) == ([Place(0), Place(1, PUBLIC, PUBLIC, is_hub=True), Place(0)], {})
    assert topology.needs_mesh([PI1, VM, PI2], places)


def test_a_master_behind_a_dns_name_advertises_its_own_address_and_has_the_name_in_its_certificate():
    office = host("pc", "10.0.0.5", "office", AGENT)
    places, problems = survey(PI1._replace(given_address=f"{NAME}:4000"), office)
    assert (places, problems) == ([Place(0, is_hub=True), Place(1)], {})
    listed = InventoryHost("pi1", roles=BOTH, agent={"public-address": f"{NAME}:4000"})
    settings = plans.settings_across_sites("master", listed, PI1.address, Installation())
    assert (settings["advertise"], settings["tls-san"]) == ("192.168.1.11:7070", [NAME])
    # Without an agent, only the name leads to the master.
    alone = host("nas", "192.168.1.2", "home", frozenset(["master"]), given_address=NAME)
    places, problems = survey(alone, office)
    assert (places[0].master_address, problems) == (NAME, {})


def test_a_host_behind_nat_is_known_by_ipv4_beside_a_master_on_the_ipv6_internet():
    vm = MachineFacts(address="2001:db8:1::2", default_address="2001:db8:1::2")
    pi = MachineFacts(address="2001:db8:2::11", default_address="192.168.1.11")
    assert [topology.node_address(each, [vm, pi]) for each in (vm, pi)] == [vm.address, "192.168.1.11"]
    assert topology.node_address(pi, [pi]) == pi.address


def test_a_vm_that_cannot_reach_its_own_public_address_advertises_its_private_one():
    places, problems = survey(VM, PI1, is_blocked=lambda probe: probe.source == probe.target)
    assert (places[0], problems) == (Place(0, PUBLIC, is_hub=True), {})


def test_a_forwarded_ssh_port_is_no_public_address_and_equal_addresses_overlap():
    hosts = VM, PI1, GARAGE
    places, problems = survey(*hosts)
    assert (places[1:], problems) == ([Place(1, overlaps=True), Place(2, overlaps=True)], {})
    examined = [
        ExaminedHost(each.name, each.address, each.facts, each.purpose, place.site, place.master_address)
        for each, place in zip(hosts, places, strict=True)
    ]
    assert list(between_hosts_problems(examined)) == []
    assert {path.address(examined) for path in paths_to_probe(examined)} == {PUBLIC}


@pytest.mark.parametrize("is_all_blocked", [False, True])
def test_a_blocked_port_is_named(is_all_blocked):
    _, problems = survey(VM, PI1, is_blocked=lambda probe: is_all_blocked or probe.port == WIREGUARD_PORT)
    assert problems["vm"].is_fatal
    assert f"pi1 cannot reach UDP port 7072 of vm at {PUBLIC}" in problems["vm"].cause


def test_a_new_host_is_stopped_by_the_blocked_port_of_an_installed_one():
    installed = VM._replace(purpose=MachinePurpose(BOTH, BOTH))
    _, problems = survey(installed, PI1, is_blocked=lambda probe: True)
    assert list(problems) == ["pi1"]


def test_sites_without_any_public_address_are_refused():
    _, problems = survey(PI1, GARAGE)
    assert "2 sites (pi1; pi3), and none of them can be reached" in problems["pi1"].cause


def test_a_master_without_an_agent_works_only_without_the_mesh():
    only_master = MachinePurpose(frozenset(["master"]))
    hosts = VM._replace(purpose=only_master), PI1._replace(purpose=MachinePurpose(AGENT))
    places, problems = survey(*hosts)
    assert (problems, topology.needs_mesh(hosts, places)) == ({}, False)
    assert "give vm the role agent too" in survey(hosts[0], PI1)[1]["vm"].remedy
    assert "give pi1 the role agent too" in survey(VM, PI1._replace(purpose=only_master))[1]["pi1"].remedy


def test_the_number_of_probes_is_linear():
    hosts = [
        host(f"h{at}", f"10.0.{at}.5", "", AGENT, dialled_address=f"203.0.113.{at}") for at in range(200)
    ]
    assert len(topology.plan_probes(hosts, topology.group_by_lan(hosts))) < 40 * len(hosts)


def remote(advertised, agent=None, **installed):
    settings = {"master": {"advertise": f"{advertised}:7070"}, "agent": agent or {}}
    entry = InventoryHost("a", name="a", roles=BOTH, master={plans.FOLLOW_ADDRESS: True})
    return RemoteHost(entry, None, None, 1, PI1.facts, Installation(settings=settings, **installed))


def test_a_master_keeps_its_mesh_address_while_the_mesh_is_down():
    assert remote("192.168.1.11", mesh_address="10.95.0.2").has_moved
    moved = remote("10.95.0.2", mesh_address="10.95.0.2")
    assert (moved.has_moved, moved.address, moved.own_address) == (False, "10.95.0.2", "192.168.1.11")
    assert plans.FOLLOW_ADDRESS not in moved.desired_settings("master")


def test_a_master_follows_its_detected_public_address():
    agent = {"public-address": PUBLIC}
    same = remote(PUBLIC, agent, detected_address=PUBLIC)
    assert (same.has_moved, same.desired_settings("agent")["public-address"]) == (False, PUBLIC)
    assert with_installed_settings(InventoryHost("a"), same.installed).agent == {}
    changed = remote(PUBLIC, agent, detected_address="203.0.113.6")
    assert (changed.has_moved, changed.address) == (True, "203.0.113.6")


def test_the_node_with_most_broken_paths_is_blamed():
    names = ["a", "b", "c"]

    def member(name):
        paths = [
            {"member": other, "kind": "none" if "c" in (name, other) else "nat", "carriesPods": True, "problem": "open it"}
            for other in names
        ]  # fmt: skip
        return {"name": name, "status": "Ready", "error": "", "paths": paths}

    status = {"cidr": "10.95.0.0/16", "members": list(map(member, names))}
    assert path_problems(status, names) == {"c": "a has no path to c: open it"}
    assert path_problems(status, ["a", "b", "d"]) == {"d": "it is no member of the mesh"}

    # A node that needs the mesh to reach the masters cannot report its broken path itself.
    status["members"][2].update(status="NotConnected", paths=[])
    assert path_problems(status, names) == {
        "c": "its agent is not connected to the masters, and a has no path to it: open it"
    }


def test_the_only_relay_between_two_sites_is_needed():
    def member(name, **kinds):
        paths = [
            {"member": at, "kind": kind, "relay": "vm", "carriesPods": True} for at, kind in kinds.items()
        ]
        return {"name": name, "paths": paths}

    for second_vm, needed in (("none", ("a", "b")), ("nat", None)):
        members = [
            member("a", b="relayed", vm="nat", vm2="nat"),
            member("b", a="relayed", vm="nat", vm2=second_vm),
        ]
        assert pair_that_needs({"members": members}, "vm") == needed


def test_the_machine_checks_know_wireguard():
    def problems(has_wireguard_go=False, **facts):
        return [
            each.remedy
            for each in implementation_problems(MachineFacts(**facts), has_wireguard_go=has_wireguard_go)
        ]

    assert problems(has_kernel_wireguard=True) == problems(True, has_tun=True) == []
    assert "modprobe tun" in problems(True)[0]
    assert "install -y wireguard-go" in problems(has_tun=True, programs=frozenset(["apt-get"]))[0]
    rules = ["*filter", ":INPUT DROP [0:0]", "-A INPUT -j ufw-before-input"]
    (closed,) = mesh_firewall_problems(MachineFacts(firewalls=find_dropping_chains([], rules)))
    assert "ufw allow 7072/udp" in closed.remedy
    opened = find_dropping_chains([], [*rules, "-A INPUT -p udp --dport 7072 -j ACCEPT"])
    assert list(mesh_firewall_problems(MachineFacts(firewalls=opened))) == []


def test_an_invitation_survives_line_breaks_and_not_damage():
    message = mesh.Mesh(cidr="10.95.0.0/16", members=[mesh.Member(name="vm")])
    text = invitations.invitation_text(message)
    assert invitations.parse_invitation(f"{text[:30]}\r\n{text[30:]}\n") == message
    with pytest.raises(UsageError, match="damaged"):
        invitations.parse_invitation(text[:-3])
    with pytest.raises(UsageError, match="damaged"):
        invitations.parse_invitation(
            invitations.invitation_text(mesh.Mesh(cidr="1" * 2 * invitations.BYTES_MAX))
        )
    with pytest.raises(UsageError, match="this is no request"):
        invitations.parse_request(text)
