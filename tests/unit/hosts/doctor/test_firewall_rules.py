"""Which addresses a fleet lets through a host's firewall."""

from ipaddress import IPv4Network

import pytest

from orchestra.hosts.doctor.between_hosts import (
    ExaminedHost,
    ProbePath,
    blocked_port_problems,
    public_port_problems,
)
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewall_rules import Computer, parse_record, record_text, wanted_record
from orchestra.hosts.doctor.firewalls import find_dropping_chains
from orchestra.hosts.doctor.purpose import MachinePurpose

NODE = MachinePurpose(frozenset(["agent"]))
LAN = (IPv4Network("10.0.0.0/24"),)
UFW = ["*filter", ":INPUT DROP [0:0]", "-A INPUT -j ufw-before-input"]


def host(name, address, purpose=None, *more_addresses, site=0, **facts):
    known = MachineFacts(address=address, addresses=frozenset((address, *more_addresses)), **facts)
    return ExaminedHost(name, address, known, purpose or MachinePurpose(), site)


def admitted(target, *others, computer=None):
    record = wanted_record(target, [target, *others], ["ufw"], computer)
    return {name: {(each.source, each.port) for each in openings} for name, openings in record.items()}


def test_each_machine_gets_only_the_ports_that_its_roles_need():
    master = host("a", "10.0.0.1", ssh_client="10.0.0.99")
    others = host("b", "10.0.0.2"), host("c", "10.0.0.3", NODE, ssh_client="10.0.0.99")
    assert admitted(master, *others, computer=Computer("laptop", "192.168.5.5")) == {
        "b": {("10.0.0.2", 7070), ("10.0.0.2", 7071), ("10.0.0.2", 4789)},
        "c": {("10.0.0.3", 7070), ("10.0.0.3", 4789)},
        "computer:laptop": {("10.0.0.99", 7070)},
    }
    assert admitted(others[1], master, computer=Computer("laptop", "192.168.5.5")) == {
        "a": {("10.0.0.1", 4789)}
    }


def test_a_computer_that_has_dialled_by_ipv6_reaches_the_api_by_ipv4():
    master = host("a", "10.0.0.1", ssh_client="fe80::9%eth0")
    assert admitted(master, computer=Computer("laptop", "10.0.0.9")) == {
        "computer:laptop": {("fe80::9", 7070), ("10.0.0.9", 7070)}
    }


@pytest.mark.parametrize(
    ("target", "addresses", "expected"),
    [
        ("10.0.0.1", ["10.0.0.2", "10.0.0.3", "172.17.0.1", "fd00::2"], {"10.0.0.2", "10.0.0.3"}),
        ("fd00::1", ["fd00::2", "fd00::3", "fd01::1", "10.0.0.2"], {"fd00::2", "fd00::3"}),
    ],
)
def test_a_machine_calls_from_any_of_its_addresses_on_the_shared_network(target, addresses, expected):
    caller = host("b", addresses[0], NODE, *addresses[1:], networks=(*LAN, IPv4Network("172.17.0.0/16")))
    assert admitted(host("a", target, NODE), caller) == {"b": {(each, 4789) for each in expected}}


def test_another_site_gets_no_tunnel_and_no_address_of_this_site():
    master = host("a", "10.0.0.1", networks=LAN)
    garage = host("garage", "10.0.0.2", NODE, site=1)._replace(public_host="198.51.100.7")
    assert admitted(master, garage, host("vm", "203.0.113.5", NODE, site=2)) == {
        "garage": {("198.51.100.7", 7070)},
        "vm": {("203.0.113.5", 7070)},
    }


def test_a_port_is_not_opened_for_a_site_whose_address_is_unknown():
    vm = host("vm", "203.0.113.5", firewalls=find_dropping_chains([], UFW))._replace(master_address="vm")
    hosts = [host("pi", "10.0.0.2", site=1), vm]
    ((_, problem),) = blocked_port_problems(hosts, [ProbePath(0, 1, vm.purpose.peer_port)])
    assert (problem.is_fatal, problem.fix) == (True, "")


def test_a_record_is_read_as_it_was_written():
    hosts = [host("a", "fd00::1", ssh_client="fe80::9%eth0"), host("b", "fd00::2")]
    record = wanted_record(hosts[0], hosts, ["ufw", "firewalld:public"], Computer("laptop"))
    assert parse_record(record_text(record) + "c ufw tcp 1 $(reboot)\n") == record


@pytest.mark.parametrize(
    ("rule", "is_public"),
    [
        ("-p tcp -m tcp --dport 7071 -j ACCEPT", True),
        ("-s 10.0.0.2/32 -p tcp -m tcp --dport 7071 -j ACCEPT", False),
        ("-i eth1 -p tcp -m tcp --dport 7071 -j ACCEPT", False),
        ("-p tcp -m tcp --dport 7071 -j DROP", False),
        ("-p tcp -m tcp --dport 7070 -j ACCEPT", False),
    ],
)
def test_an_internal_port_that_is_open_to_everybody_is_named(rule, is_public):
    firewalls = find_dropping_chains([], [*UFW, f"-A ufw-user-input {rule}"])
    found = public_port_problems([host("a", "10.0.0.1", firewalls=firewalls), host("b", "10.0.0.2")])
    assert ["`ufw delete allow 7071/tcp`" in each.remedy for _, each in found] == [True] * is_public
