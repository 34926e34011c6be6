"""The decisions of `orchestra install` that need no I/O: the machine's name, roles and settings.

An `Installation` is what the machine has now, and an `InventoryHost` is what it is to have.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.plans import FOLLOW_ADDRESS, Installation, Settings
from orchestra.hosts.fleet.recognizing import with_installed_settings
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network.sites import is_public, network_with
from orchestra.security.auth.tokens import JoinString


@dataclass(frozen=True)
class InstallRequest:
    """The options of `orchestra install`. An empty field keeps the machine's current setting."""

    # The node's name.
    name: str = ""
    # The fixed address at which other machines reach this one.
    address: str = ""
    # The string of the cluster to join.
    join: JoinString | None = None
    # Changes to each role's settings, by role and flag. The value "" removes a flag.
    changes: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    # Whether to run the automatic fixes of the machine's problems without asking.
    fix: bool = False
    # Whether the running Orchestra replaces the installed one.
    upgrade: bool = False

    @property
    def flags_by_role(self) -> dict[str, set[str]]:
        """The flags that the request sets or removes."""
        flags = {role: set(self.changes.get(role, ())) for role in ROLES}
        if self.address:
            flags[MASTER].add(FOLLOW_ADDRESS)
            flags[AGENT].add("address")
        return flags


def parse_changes(assignments: Iterable[str]) -> dict[str, dict[str, str]]:
    """Parses the values of --set, each ROLE.FLAG=VALUE. Raises: UsageError."""
    changes: dict[str, dict[str, str]] = {MASTER: {}, AGENT: {}}
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        role, _, flag = key.partition(".")
        if not (equals and flag and role in ROLES):
            raise UsageError(f'--set takes master.FLAG=VALUE or agent.FLAG=VALUE, got "{key}"')
        changes[role][flag] = value
    return changes


def _changed(settings: Settings, changes: Mapping[str, str]) -> Settings:
    return {flag: value for flag, value in {**settings, **changes}.items() if changes.get(flag) != ""}


def desired_host(
    host: InventoryHost, installed: Installation, request: InstallRequest, roles: frozenset[str]
) -> InventoryHost:
    """Returns the machine's entry with the given roles, its installed settings, and the requested changes.

    `host.name` is the installed name, or else the machine's host name. Raises: OrchestraError.
    """
    name = request.name or host.name
    if installed.name and name != installed.name:
        raise OrchestraError(
            f"this machine is installed as {installed.name}: to rename it, run `orchestra uninstall` first"
        )
    if dns_subdomain(name):
        raise UsageError(
            f'"{name}" cannot be the name of a node: give --name with lower-case letters, digits and hyphens'
        )
    if request.changes.get(MASTER) and MASTER not in roles:
        raise UsageError("this machine runs no master, so --set takes only agent.FLAG=VALUE")
    host = with_installed_settings(replace(host, name=name, address=request.address, roles=roles), installed)
    master = dict(host.master)
    if host.address:
        master.pop(FOLLOW_ADDRESS, None)
    elif MASTER in roles and MASTER not in installed.roles:
        master[FOLLOW_ADDRESS] = True
    return replace(
        host,
        master=_changed(master, request.changes.get(MASTER, {})),
        agent=_changed(host.agent, request.changes.get(AGENT, {})),
    )


def unfinished_join(installed: Installation) -> str:
    """Returns the join string with which an interrupted `orchestra install --join` has begun, or ""."""
    # The master joins first. Its own node then needs no string from the user.
    first_role = next(iter(installed.roles), AGENT)
    return str(installed.settings.get(first_role, {}).get("join", ""))


def is_beside_a_master(facts: MachineFacts, masters: Iterable[str]) -> bool:
    """Whether one of these HOST:PORT is on a machine's own private LAN. A VPN does not count."""
    own = facts.default_address or facts.address
    lan = None if is_public(own) else network_with(own, facts.networks)
    return lan is not None and any(network_with(host_and_port(each)[0], [lan]) for each in masters)
