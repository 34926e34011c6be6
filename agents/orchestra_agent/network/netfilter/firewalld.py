"""Lets pods' packets through firewalld, and opens the ports that the agent serves.

Two policies apply to the traffic of all zones, one to forwarded and one to incoming packets. So no device of
the machine changes its zone, and pods reach those ports of the machine that its default zone opens. Their
priority is positive, so a zone's explicit denial comes first. firewalld itself accepts replies, and
connections whose destination was translated (DNAT).

As with Docker's zone, the policies are permanent but empty, and their rules exist only at runtime: the agent
adds them again after each reload, and none outlives it by more than that. The agents of a machine share the
policies. Each recognizes its own rules by their priority.

`firewall-cmd` takes seconds on a small machine, so it runs only if firewalld's nftables table has changed.
With its backend iptables, firewalld has no such table, and `iptables.py` applies.
"""

import re
import subprocess
import tempfile
import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, TypeAlias

from orchestra.linux.ip import IpNetwork
from orchestra_agent.network.addressing.layout import DeviceRange, KernelNames, NetworkLayout
from orchestra_agent.network.netfilter import nftables

# A policy's name has at most 18 characters.
FORWARD_POLICY: Final = "orchestra-forward"
INPUT_POLICY: Final = "orchestra-input"
_EGRESS_ZONES: Final = {FORWARD_POLICY: "ANY", INPUT_POLICY: "HOST"}
_POLICY_XML: Final = """<?xml version="1.0" encoding="utf-8"?>
<policy target="CONTINUE" priority="100">
  <short>Orchestra</short>
  <description>Orchestra's agent adds the rules for its pods and ports while it runs.</description>
  <ingress-zone name="ANY"/>
  <egress-zone name="{egress}"/>
</policy>
"""
_POLICIES_FOLDER: Final = Path("/etc/firewalld/policies")
# The devices of all agents. From version 2, firewalld skips its policies between two devices that are in the
# default zone only implicitly. So these are added to that zone by name.
_DEVICES: Final = "orch+"
_RULE_PRIORITY_MAX: Final = 32767
_COMMAND_TIMEOUT_SECONDS: Final = 60.0
# Exit codes of firewall-cmd.
_NO_ZONE: Final = 2
_NAME_CONFLICT: Final = 26
_NOT_RUNNING: Final = 252
# The lists of a zone or a policy, by their heading in a listing. The values are the X of `--add-X`.
_OPTION_BY_HEADING: Final = {
    "interfaces": "interface",
    "sources": "source",
    "services": "service",
    "ports": "port",
    "protocols": "protocol",
    "source-ports": "source-port",
    "icmp-blocks": "icmp-block",
    "forward-ports": "forward-port",
    "rich rules": "rich-rule",
}
_SWITCHES: Final = ("masquerade", "forward", "icmp-block-inversion")

# The entries of each zone or policy, by its name. An entry is what follows `--add-`, such as "port=80/tcp".
Settings: TypeAlias = Mapping[str, Collection[str]]


class NotRunning(OSError):
    """firewalld has stopped, although its table may still exist."""


class FirewalldRules:
    """One node's rules in firewalld."""

    def __init__(self) -> None:
        # The digest of firewalld's table and the wanted rules, when they were last found to agree.
        self._verified: tuple[bytes, Settings, bool] | None = None
        # Why the policies could not be created. That is tried only once, because it reloads firewalld.
        self._creation_error = ""

    def update(self, names: KernelNames, wanted: Settings, *, keeps_ports: bool) -> bool:
        """Makes the node's rules equal to `wanted`. Returns whether it changed any. Blocks. Raises: OSError.

        `keeps_ports` leaves the TCP ports open that are open now, for an agent that has just restarted.
        """
        # This is read before the listing, so that a reload in between leads to another listing.
        state = (nftables.digest_of_rules(nftables.FIREWALLD_TABLE), wanted, keeps_ports)
        if state == self._verified:
            return False
        try:
            present = _list("policies")
            if missing := [name for name in _EGRESS_ZONES if name not in present]:
                present = self._create_policies(missing)
            own = _own_rules(names, present)
            if keeps_ports:
                open_ports = [rule for rule in own[INPUT_POLICY] if 'protocol="tcp"' in rule]
                wanted = {**wanted, INPUT_POLICY: {*wanted[INPUT_POLICY], *open_ports}}
            commands = change_commands("policy", own, wanted)
            if not _zone_of_devices():
                commands.insert(0, [f"--add-interface={_DEVICES}"])
            for command in commands:
                _run(*command)
        except NotRunning:
            # It rewrites its table when it starts, which leads to another call.
            return False
        self._verified = None if commands else state
        return bool(commands)

    def _create_policies(self, names: Iterable[str]) -> Settings:
        """Creates policies, and returns the settings of all."""
        if self._creation_error:
            raise OSError(self._creation_error)
        with tempfile.TemporaryDirectory() as folder:
            for name in names:
                file = Path(folder, f"{name}.xml")
                file.write_text(_POLICY_XML.format(egress=_EGRESS_ZONES[name]))
                # Another agent of this machine may have been faster.
                _run("--permanent", f"--new-policy-from-file={file}", also_ok=_NAME_CONFLICT)
        # Only a reload makes a new policy known at runtime.
        _reload_keeping_runtime()
        present = _list("policies")
        if not present.keys() >= _EGRESS_ZONES.keys():
            self._creation_error = f"firewalld has not loaded the policy {FORWARD_POLICY}"
            raise OSError(self._creation_error)
        return present


def wanted_rules(
    layout: NetworkLayout, ports: Iterable[int], input_matches: Iterable[str], ranges: Iterable[DeviceRange]
) -> Settings:
    """Returns a node's rules for both policies. They accept what `iptables.accept_commands` does.

    `ports` are the ingress proxy's. `input_matches` are those for iptables' chain INPUT. A policy cannot
    match a device, so `ranges` stand in for the matches that name one.
    """
    forwarded: list[str] = []
    incoming = [_to_port("tcp", port) for port in ports]
    for match in input_matches:
        if found := re.fullmatch(r"-p (tcp|udp) -m \w+ --dports? (\d+)", match):
            incoming.append(_to_port(found[1], int(found[2])))
    for family in layout.families:
        pods = family.cluster_cidr
        forwarded += [_address("source", pods), _address("destination", pods)]
        icmp = "icmp" if family.version == 4 else "ipv6-icmp"
        incoming.append(f'{_address("source", pods)} protocol value="{icmp}"')
        if family.version == 4 and layout.loopback_nodes is not None:
            # The node's host namespace counts as a program of the machine.
            source = f'family="ipv4" source address="{family.node_cidr.network_address}"'
            incoming.append(f'{source} destination address="{layout.loopback_nodes}"')
    for each in ranges:
        source = _address("source", each.cidr)
        incoming.append(f"{source} {_to_port('udp', each.udp_port)}" if each.udp_port else source)
        incoming += (f"{source} {_to_port('tcp', port)}" for port in each.tcp_ports)
        if each.is_relayed:
            forwarded += [source, _address("destination", each.cidr)]
    prefix = _rule_prefix(layout.names)
    return {
        FORWARD_POLICY: {f"{prefix}{match} accept" for match in forwarded},
        INPUT_POLICY: {f"{prefix}{match} accept" for match in incoming},
    }


def _address(end: str, cidr: IpNetwork) -> str:
    return f'family="ipv{cidr.version}" {end} address="{cidr}"'


def _to_port(protocol: str, port: int) -> str:
    return f'port port="{port}" protocol="{protocol}"'


def _rule_prefix(names: KernelNames) -> str:
    priority = zlib.crc32(names.table.encode()) % _RULE_PRIORITY_MAX + 1
    return f'rich-rule=rule priority="{priority}" '


def _own_rules(names: KernelNames, policies: Settings) -> Settings:
    prefix = _rule_prefix(names)
    return {
        name: {entry for entry in policies[name] if entry.startswith(prefix)}
        for name in _EGRESS_ZONES
        if name in policies
    }


def parse_listing(text: str) -> Settings:
    """Parses the output of `firewall-cmd --list-all-zones` or `--list-all-policies`."""
    settings: dict[str, set[str]] = {}
    entries: set[str] = set()
    option = ""
    for line in filter(str.strip, text.splitlines()):
        if not line[0].isspace():
            entries = settings[line.split()[0]] = set()
        elif line.startswith("\t"):
            # Each rich rule and each forwarded port has a line of its own.
            if option:
                entries.add(f"{option}={line.strip()}")
        else:
            heading, _, values = line.strip().partition(":")
            option = _OPTION_BY_HEADING.get(heading, "")
            if option:
                entries.update(f"{option}={value}" for value in values.split())
            elif heading in _SWITCHES and values.strip() == "yes":
                entries.add(heading)
    return settings


def change_commands(kind: str, present: Settings, wanted: Settings) -> list[list[str]]:
    """Returns the arguments of the calls of firewall-cmd that turn the present settings into the wanted ones.

    `kind` is "zone" or "policy". One that is missing on either side is left alone. Removals come first,
    because an interface or a source can be in only one zone.
    """
    names = [name for name in wanted if name in present]
    commands = []
    for verb, having, lacking in (("remove", present, wanted), ("add", wanted, present)):
        for name in names:
            for entries in _by_option({*having[name]} - {*lacking[name]}):
                commands.append([f"--{kind}={name}", *(f"--{verb}-{entry}" for entry in entries)])
    return commands


def _by_option(entries: Collection[str]) -> Iterator[Sequence[str]]:
    """Groups entries by their option, since one call of firewall-cmd can repeat an option but not mix all."""
    for option in sorted({entry.partition("=")[0] for entry in entries}):
        yield sorted(entry for entry in entries if entry.partition("=")[0] == option)


def remove_rules(names: KernelNames) -> None:
    """Removes a node's rules. Blocks. Raises: OSError."""
    try:
        own = _own_rules(names, _list("policies"))
    except NotRunning:
        return
    for command in change_commands("policy", own, dict.fromkeys(own, ())):
        _run(*command)


def remove_policies() -> None:
    """Deletes the policies, unless another agent or the administrator has rules there.

    It also works while firewalld is stopped. Blocks. Raises: OSError.
    """
    try:
        present = _list("policies") if nftables.has_firewalld() else {}
    except NotRunning:
        present = {}
    if any(present.get(name) for name in _EGRESS_ZONES):
        return
    # `firewall-cmd --delete-policy` would leave a backup of each file.
    for name in _EGRESS_ZONES:
        for suffix in ("xml", "xml.old"):
            file = _POLICIES_FOLDER / f"{name}.{suffix}"
            if file.exists():
                file.unlink(missing_ok=True)
    if present.keys() & _EGRESS_ZONES.keys():
        if _zone_of_devices() == _run("--get-default-zone").strip():
            _run(f"--remove-interface={_DEVICES}")
        _reload_keeping_runtime()


def _reload_keeping_runtime() -> None:
    """Reloads firewalld, and restores the runtime settings, such as podman's networks and fail2ban's bans."""
    zones = _list("zones")
    policies = _list("policies")
    _run("--reload")
    commands = change_commands("zone", _list("zones"), zones)
    commands += change_commands("policy", _list("policies"), policies)
    errors = []
    for command in commands:
        try:
            _run(*command)
        except OSError as error:
            errors.append(str(error))
    if errors:
        raise OSError(f"a runtime setting of firewalld was lost in its reload: {errors[0]}")


def _zone_of_devices() -> str:
    """Returns the zone to which an agent or the administrator has added the agents' devices, or ""."""
    return _run(f"--get-zone-of-interface={_DEVICES}", also_ok=_NO_ZONE).strip()


def _list(what: str) -> Settings:
    return parse_listing(_run(f"--list-all-{what}"))


def _run(*arguments: str, also_ok: int = 0) -> str:
    program = nftables.find_program("firewall-cmd")
    if not program:
        raise NotRunning("the program firewall-cmd is missing")
    try:
        result = subprocess.run(
            [program, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace",
            timeout=_COMMAND_TIMEOUT_SECONDS, check=False, start_new_session=True,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"firewall-cmd has not ended after {_COMMAND_TIMEOUT_SECONDS:g} s") from None
    if result.returncode in (0, also_ok):
        return result.stdout
    message = f"firewall-cmd {arguments[0]}: {' '.join(result.stderr.split())[-200:]}"
    raise NotRunning(message) if result.returncode == _NOT_RUNNING else OSError(message)
