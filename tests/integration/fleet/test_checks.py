"""Faults between hosts, found over real SSH with real packets."""

import asyncio
from dataclasses import replace
from pathlib import Path

from orchestra.features.drbd.hosts import mirror_problems
from orchestra.hosts.doctor.host import host_problems
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet.inventory.files import parse_hosts
from orchestra.hosts.fleet.preflight import CandidateHost, examine_hosts, gather_facts
from orchestra.hosts.fleet.ssh.shell import SshPool
from orchestra.objects.problems.problem import Problem
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

ROLES = frozenset(("master", "agent"))
FILTER = "nft 'table inet mine { chain in { type filter hook input priority 0; %s; }; }'"
# The kernel has one clock for all machines.
WRONG_CLOCK = """printf '#!/bin/sh\\nexec /bin/date -d "+3 hours" +%%s\\n' >/usr/local/bin/date
chmod +x /usr/local/bin/date"""


async def examined(
    ssh: SshPool, machines: Machines, installed: frozenset[str] = frozenset(), **agent_flags: str
) -> list[list[Problem]]:
    """Without what a host shows alone: its disk and its kernel are those of the real machine."""
    shells = [ssh.shell(host) for host in parse_hosts(machines.names)]
    facts = await asyncio.gather(*(gather_facts(shell, shell.host) for shell in shells))
    assert [each.address for each in facts] == [machines.address(name) for name in machines.names]
    hosts = [
        CandidateHost(
            shell, replace(shell.host, agent=agent_flags), own, own.hostname, own.address, ROLES, installed
        )
        for shell, own in zip(shells, facts, strict=True)
    ]
    return [
        [each for each in found if each not in host_problems(own, MachinePurpose())]
        for own, found in zip(facts, await examine_hosts(hosts, mirror_problems), strict=True)
    ]


async def test_faults_between_hosts(tmp_path: Path) -> None:
    with Machines(tmp_path, 3) as machines:
        async with SshPool(str(machines.ssh_config)) as ssh:
            assert await examined(ssh, machines) == [[], [], []]
            assert [machines.run(name, "ss -Hlntu 'sport != :22'") for name in machines.names] == [""] * 3
            # A master that is stopped is no firewall.
            assert await examined(ssh, machines, ROLES) == [[], [], []]

            rules = "ct state established accept; tcp dport { 22, 7071 } accept; udp dport 4789 accept"
            machines.run("pi1", FILTER % f"policy drop; {rules}")
            machines.run("pi2", FILTER % "udp dport 4789 drop; tcp dport 7071 reject with tcp reset")
            machines.run("pi2", WRONG_CLOCK)
            machines.run(
                "pi3",
                f"hostname pi1; echo {machines.run('pi2', 'cat /etc/machine-id').strip()} >/etc/machine-id",
            )
            machines.run(
                "pi3", "mkdir -p /opt/orchestra; mount -t tmpfs -o noexec,size=1g none /opt/orchestra"
            )
            found = await examined(ssh, machines)
            # A host that is recognized after its shell was opened gets its flags only then.
            without_tunnel = await examined(ssh, machines, network="host")
    assert [each for each in without_tunnel[1] if "4789" in each.cause] == []
    expected = [
        (
            0,
            "cannot reach TCP port 7070",
            "nft insert rule inet mine in ip saddr ADDRESS tcp dport 7070 accept",
            True,
        ),
        (1, "cannot reach TCP port 7071", "open TCP port 7071", True),
        (1, "pi1 cannot reach UDP port 4789", "open UDP port 4789", False),
        (1, "ahead of those of the other hosts", "NTP", False),
        (2, 'the name "pi1" is also', "set-hostname", True),
        (2, "machine id is a copy of pi2's", "systemd-machine-id-setup", False),
        (2, "no program can run", "without `noexec`", True),
    ]
    for at, problem, remedy, is_fatal in expected:
        matches = [(remedy in each.remedy, each.is_fatal) for each in found[at] if problem in each.cause]
        assert matches == [(True, is_fatal)], (problem, found)
    assert sum(map(len, found)) == len(expected), found
