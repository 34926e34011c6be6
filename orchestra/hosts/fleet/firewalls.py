"""Keeps the rules of `doctor/firewall_rules.py` in the hosts' firewalls, and takes them back.

Only a host that has a record is changed. The fix of a blocked port creates it. A failure is only a warning:
the test of the ports decides whether the cluster can do without a rule.
"""

import asyncio
import socket
from collections.abc import Mapping
from typing import Final

from orchestra.base.addresses import API_PORT
from orchestra.base.errors import OrchestraError
from orchestra.hosts.doctor.between_hosts import ExaminedHost
from orchestra.hosts.doctor.firewall_rules import (
    COMPUTER_PREFIX,
    Computer,
    Record,
    change_script,
    openings_of,
    parse_record,
    record_text,
    wanted_record,
)
from orchestra.hosts.doctor.firewalls import saving_firewalls
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import FIREWALL_RECORD

# Prints firewalld's zone for the interface that has the address $1.
_PRINT_ZONE: Final = """device=$(ip -o address show to "$1" | awk '{ print $2; exit }')
firewall-cmd --get-zone-of-interface="$device" 2>/dev/null || firewall-cmd --get-default-zone"""
# Deletes the file $1, and its folder if that is then empty.
_DELETE_RECORD: Final = 'rm -f "$1" "$1.new" && { rmdir "${1%/*}" 2>/dev/null || true; }'


async def admit_hosts(fleet: FleetOperation, hosts: Mapping[RemoteHost, ExaminedHost]) -> None:
    """Lets the hosts through each other's firewalls. The rules for machines that are not among them stay."""

    async def admit(remote: RemoteHost) -> None:
        record = parse_record(remote.firewall_record)
        # A firewall that is turned off must still have its rules when it is turned on again.
        by_owner = {each.firewall.partition(":")[0]: each.firewall for each in openings_of(record)}
        for owner in saving_firewalls(remote.facts.firewalls):
            by_owner[owner] = owner
            if owner == "firewalld":
                zone = await remote.shell.run(_PRINT_ZONE, remote.facts.address)
                by_owner[owner] = "firewalld:" + zone.out.strip().rpartition("\n")[2]
        computer = None if remote.host.is_local else _this_computer(remote.facts.address)
        wanted = wanted_record(hosts[remote], hosts.values(), by_owner.values(), computer)
        await _change(remote, {**record, **wanted})

    await fleet.run_on_each([each for each in hosts if each.firewall_record], admit)


def _this_computer(destination: str) -> Computer:
    name = "-".join(socket.gethostname().split())
    try:
        family = socket.AF_INET6 if ":" in destination else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            # This only looks up the route, and sends nothing.
            sock.connect((destination, API_PORT))
            return Computer(name, sock.getsockname()[0])
    except OSError:
        return Computer(name)


async def shut_out_departed(fleet: FleetOperation) -> None:
    """Takes back the rules for machines that are not in the cluster, and all rules on such a host."""
    # A host that has failed a check is included, so this cannot use `run_on_each`.
    unused = [each for each in fleet.remotes if not each.installed.roles]
    await asyncio.gather(*map(take_back, unused))
    managed = [each for each in fleet.remotes if each.installed.roles and each.firewall_record]
    if not managed:
        return
    try:
        names = set(await fleet.cluster.unlisted_machines())
    except OrchestraError as error:
        fleet.print_line(f"warning: firewalls may admit former hosts until the next `fleet up`: {error}")
        return
    # A host that does not answer has no facts.
    names.update(each.name for each in fleet.remotes if each.installed.roles or not each.facts.hostname)

    async def prune(remote: RemoteHost) -> None:
        record = parse_record(remote.firewall_record)
        kept = {name: record[name] for name in record if name in names or name.startswith(COMPUTER_PREFIX)}
        if kept != record:
            await _change(remote, kept)

    await asyncio.gather(*map(prune, managed))


async def take_back(remote: RemoteHost) -> None:
    """Deletes all rules that the fleet has added on a host, and then their record."""
    if remote.firewall_record:
        await _change(remote, None)


async def _change(remote: RemoteHost, wanted: Record | None) -> None:
    """Makes a host's rules equal to `wanted`. None deletes the record too."""
    present = parse_record(remote.firewall_record)
    try:
        # A rule is recorded before it is added, so that an interrupted command leaves no unknown rule.
        await _write_record(remote, record_text(present, wanted or {}))
        script = change_script(openings_of(present), openings_of(wanted or {}))
        await remote.shell.run(script, seconds=remote.timeout_seconds)
        if wanted is None:
            await remote.shell.run(_DELETE_RECORD, FIREWALL_RECORD)
            remote.firewall_record = ""
        else:
            await _write_record(remote, record_text(wanted))
    except OrchestraError as error:
        remote.show_note(f"warning: cannot update the firewall's rules in {FIREWALL_RECORD}: {error}")


async def _write_record(remote: RemoteHost, text: str) -> None:
    if text != remote.firewall_record:
        await remote.write_file(FIREWALL_RECORD, text)
        remote.firewall_record = text
