"""What the doctor makes of facts."""

from ipaddress import IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import OrchestraError
from orchestra.control.agents.nodes.registration import update_report
from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.hosts.doctor.between_hosts import (
    ExaminedHost,
    ProbePath,
    between_hosts_problems,
    blocked_port_problems,
    paths_to_probe,
)
from orchestra.hosts.doctor.facts import ClockOffset, MachineFacts, parse_facts
from orchestra.hosts.doctor.firewalls import closed_ports_advice, find_dropping_chains
from orchestra.hosts.doctor.host import host_problems
from orchestra.hosts.doctor.purpose import VXLAN_PORT, MachinePurpose
from orchestra.hosts.fleet.preflight import installation_problems
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.pb import agent_v1_pb2, core

BOTH, NODE = MachinePurpose(), MachinePurpose(frozenset([AGENT]))


def read(lines: str = "", clock: int = 0, asked: float = 0, answered: float = 0) -> MachineFacts:
    healthy = "uname Linux pi aarch64\nprogram nft\ncontrollers cpu memory pids"
    return parse_facts(f"Welcome!\nclock {clock}\n{healthy}\n{lines}\nend yes", asked, answered)


def agent_disk(options: str) -> str:
    return f"disk 4096 999999 999999 0 0 {options} / {NODE.data_dir(AGENT)}"


def peer(number: int, purpose: MachinePurpose = BOTH, **facts) -> ExaminedHost:
    return ExaminedHost(f"pi{number}", f"10.0.0.{number}", MachineFacts(**facts), purpose)


@pytest.mark.parametrize(
    ("lines", "name", "value"),
    [
        ("libc musl libc (x86_64) Version 1.2.5", "libc_version", (1, 2, 5)),
        ("libc glibc 2.36", "libc", "glibc"),
        ("python 3.9.2 /usr/bin/python3\npython 3.12.1 /my own/python", "python", "/my own/python"),
        ("ssh 10.0.0.9 5 10.0.0.1 22\naddress 10.1.0.1", "address", "10.0.0.1"),
        ("ssh ::1 5 ::1 22\naddress 10.1.0.1", "address", "10.1.0.1"),
        ("ssh fe80::1%eth0 5 fe80::2%eth0 22\naddress 10.1.0.1", "address", "10.1.0.1"),
        (
            "route Iface\nroute eth0 0001A8C0 00000000 1 0 0 0 00FFFFFF",
            "networks",
            (IPv4Network("192.168.1.0/24"),),
        ),
    ],
)
def test_facts(lines: str, name: str, value: object) -> None:
    assert getattr(read(lines), name) == value


@pytest.mark.parametrize("output", ["Please login as the user pi", "end yes"])
def test_a_strange_answer_is_an_error(output: str) -> None:
    with pytest.raises(OrchestraError):
        parse_facts(output, 0, 0)


@pytest.mark.parametrize(
    ("lines", "purpose", "words"),
    [
        ("elf" + " 00" * 18 + " 28 00", NODE, "programs are armv7l"),
        ("no_module vxlan", NODE, "extra modules"),
        (
            "no_module vxlan\ndistribution ubuntu\nkernel_package linux-image-raspi",
            NODE,
            "linux-modules-extra-raspi",
        ),
        ("kernel 6.1-v8\nkernel_modules 6.1-v8 vxlan\nkernel_modules 6.12-v8", NODE, "before you reboot"),
        ("selinux allow_execmem=0", NODE, "setsebool -P allow_execmem=1"),
        ("selinux allow_execmem=0", MachinePurpose(frozenset([MASTER])), ""),
        ("selinux allow_execmem=1", NODE, ""),
        ("selinux deny_execmem=1", NODE, "setsebool -P deny_execmem=0"),
        ("selinux deny_execmem=0", NODE, ""),
        ("no_module nft_queue", NODE, "scaling to zero uses: nft_queue"),
        ("no_module vxlan", MachinePurpose(flags={AGENT: {"network": "host"}}), ""),
        ("port tcp 00:1B9E", BOTH, "TCP port 7070"),
        ("port tcp 00:1B9E", NODE, ""),
        ("port tcp 00:280A", NODE, "TCP port 10250, which the kubelet's API needs"),
        ("port tcp 00:280A", MachinePurpose(flags={AGENT: {"kubelet-port": 0}}), ""),
        ("port tcp 00:1B9E", MachinePurpose(installed=frozenset([MASTER])), ""),
        ("port tcp 00:1B9E", MachinePurpose(flags={MASTER: {"listen": "[::]:8080"}}), ""),
        ("time CanNTP=yes\ntime NTP=no\ntime NTPSynchronized=no", BOTH, "set-ntp"),
        ("time NTP=no\ntime NTPSynchronized=yes", BOTH, ""),
        ("container yes\ntime CanNTP=yes\ntime NTP=no\ntime NTPSynchronized=no", BOTH, ""),
        ("container yes\ntime CanNTP=yes\ntime NTP=no\nwritten 999999", BOTH, "on the container's host"),
        ("disk 4096 999999 999999 0 0 btrfs,rw / /var/lib/orchestra", BOTH, ""),
        (agent_disk("overlay,rw"), NODE, "is on overlay, so what containers write"),
        (agent_disk("overlay,rw"), MachinePurpose(frozenset([MASTER])), ""),
        (agent_disk("nfs4,rw"), NODE, "is kept in memory"),
        (agent_disk("vfat,rw"), NODE, "is on vfat, which cannot hold"),
        (agent_disk("zfs,rw") + "\nzfs 2.1.11-1", NODE, "OpenZFS 2.2"),
        (agent_disk("zfs,rw") + "\nzfs 2.2.2-0ubuntu9", NODE, ""),
        (agent_disk("ext4,rw,noexec"), NODE, "remount,exec /`"),
        (agent_disk("ext4,rw,nodev"), NODE, ""),
        ("iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited", NODE, ""),
    ],
)
def test_what_is_a_fault_depends_on_the_purpose(lines: str, purpose: MachinePurpose, words: str) -> None:
    assert [words in str(each) for each in host_problems(read(lines), purpose)] == [True] * bool(words)


def test_firewalld_rejects_by_its_last_rule() -> None:
    lines = [
        "table inet firewalld {",
        "chain filter_FORWARD {",
        "type filter hook forward priority 10; policy accept;",
    ]
    assert not find_dropping_chains([*lines, "ct state invalid drop"], [])
    assert find_dropping_chains([*lines, "reject with icmpx admin-prohibited"], [])[0].owner == "firewalld"


@given(st.lists(st.tuples(st.floats(0, 100), st.floats(0, 100)), min_size=1, max_size=6))
def test_slow_answers_do_not_make_a_clock_wrong(delays) -> None:
    clocks = [read("", int(there), 0, there + back).clock for there, back in delays]
    assert not list(between_hosts_problems([peer(at, clock=clock) for at, clock in enumerate(clocks)]))


@pytest.mark.parametrize(
    ("seconds", "wrong"),
    [([0, 60, 0], [1]), ([-60, 0], [0]), ([60, 60], []), ([60, 60, 0], [2]), ([60], [0])],
)
def test_the_clock_that_differs_from_most_is_wrong(seconds: list[int], wrong: list[int]) -> None:
    peers = [peer(at, clock=ClockOffset(each, each + 1)) for at, each in enumerate(seconds)]
    assert [at for at, _ in between_hosts_problems(peers)] == wrong


def test_paths_grow_with_the_hosts_and_reach_each() -> None:
    paths = paths_to_probe([peer(at, BOTH if at < 3 else NODE) for at in range(200)])
    assert len(paths) < 5 * 200
    tunnels = [path for path in paths if path.port == VXLAN_PORT]
    assert {path.source for path in tunnels} == {path.target for path in tunnels} == set(range(200))


@pytest.mark.parametrize(
    ("network", "flag", "is_fatal"),
    [("10.0.0.0/24", "", False), ("10.0.0.0/24", "vxlan", True), ("10.0.0.2/32", "", True)],
)
def test_a_blocked_tunnel_is_fatal_where_it_is_used(network: str, flag: str, is_fatal: bool) -> None:
    peers = [
        peer(1, MachinePurpose(flags={AGENT: {"network": flag}})),
        peer(2, networks=(IPv4Network(network),)),
    ]
    assert [
        (at, each.is_fatal) for at, each in blocked_port_problems(peers, [ProbePath(0, 1, VXLAN_PORT)])
    ] == [(1, is_fatal)]


def test_ports_that_a_firewall_rule_closes_are_shown_with_a_remedy() -> None:
    node = core.Node(metadata={"name": "n"}, status={"conditions": [{"type": "Ready", "status": "True"}]})
    closed = core.NodeCondition(type="PortsClosed", status="True", message="port 443/tcp is closed")
    update_report(node, agent_v1_pb2.NodeReport(conditions=[closed]))
    (problem,) = node_problems([node], absent=())
    assert closed.message in problem.cause
    assert "-j ACCEPT" in problem.remedy
    assert not problem.is_quiet
    update_report(node, agent_v1_pb2.NodeReport())
    assert not list(node_problems([node], absent=()))


def test_nodes_with_one_warning_share_a_problem() -> None:
    nodes = [core.Node(metadata={"name": f"n{at}"}) for at in range(9)]
    for node in nodes[1:]:
        node.status.nodeInfo.machineID = "same"
        node.status.conditions.add(type="Ready", status="True")
        node.status.conditions.add(type="LimitsEnforced", status="False")
    assert [(each.subject.name, each.cause, each.is_fatal) for each in node_problems(nodes, absent=())] == [
        ("n0", "it is not ready", False),
        ("n1", "limits do not hold. The same holds for n2, n3, n4, n5 and 3 more", False),
    ]
    nodes[1].status.nodeInfo.bootID = "another"
    assert "has its machine id" in list(node_problems(nodes, absent=()))[-1].cause


def test_each_node_that_lacks_disk_space_has_its_own_problem() -> None:
    conditions = [{"type": each, "status": "True"} for each in ("Ready", "DiskPressure")]
    nodes = [core.Node(metadata={"name": name}, status={"conditions": conditions}) for name in "ab"]
    assert [(each.id, each.cause, each.is_fatal) for each in node_problems(nodes, absent=())] == [
        (f"node/{name}/disk", "disk space is short (DiskPressure)", False) for name in "ab"
    ]


@pytest.mark.parametrize(
    ("arch", "version", "faults"),
    [("aarch64", (3, 9), 0), ("armv7l", (3, 9), 1), ("armv7l", (), 1), ("armv7l", (3, 11), 0)],
)
def test_python_is_a_fault_only_where_none_can_be_brought(arch: str, version: tuple, faults: int) -> None:
    host = peer(1, user_arch=arch, python_version=version, libc="glibc", libc_version=(2, 31))
    assert [each.remedy for each in installation_problems(host)] == [
        "install Python 3.11 or newer on the host"
    ] * faults


def test_a_default_route_without_a_gateway_is_no_local_network() -> None:
    assert read("route Iface\nroute ppp0 00000000 00000000 1 0 0 0 00000000").networks == ()


@pytest.mark.parametrize(
    ("table", "command", "has_fix"),
    [
        ("inet firewalld", "--add-rich-rule='rule family=ipv4 source address=ADDRESS port port=7071 ", True),
        (
            "ip ufw-before",
            "machine: ufw allow from ADDRESS to any port 7071 proto tcp && ufw allow from",
            True,
        ),
        ("inet mine", "at each boot: nft insert rule inet mine in ip saddr ADDRESS tcp dport 7071 ", False),
    ],
)
def test_the_closed_ports_of_a_cluster_are_named_with_their_command(table, command, has_fix) -> None:
    rules = [f"table {table} {{", "chain in {", "type filter hook input priority 0; policy drop;"]
    firewalls = find_dropping_chains([*rules, "tcp dport { 22, 7070 } accept"], [])
    (advice,) = closed_ports_advice(firewalls, BOTH)
    assert command in advice
    assert "7070" not in advice
    assert "7071" not in closed_ports_advice(firewalls, NODE)[0]
    hosts = [peer(1), peer(2, firewalls=firewalls)]
    ((_, problem),) = blocked_port_problems(hosts, [ProbePath(0, 1, VXLAN_PORT)])
    assert bool(problem.fix) == has_fix


@pytest.mark.parametrize(("version", "count"), [("0.9.8", 1), ("1.0.2", 0)])
def test_an_old_nft_is_named(version, count):
    found = host_problems(read(f"nft nftables v{version} (E.D.S.)"), NODE)
    assert sum(f"nft {version} is too old" in each.cause for each in found) == count
