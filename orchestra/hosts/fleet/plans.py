"""The decisions of `orchestra fleet` that need no I/O: hosts' roles and settings, and their restart order.

A role's "settings" are the flags in its configuration file.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from packaging.version import Version

from orchestra.base.addresses import API_PORT, PEER_PORT, host_and_port, host_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.labels import agent_flags
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, MASTER, ROLES
from orchestra.objects.network.sites import public_host

# The flags of each role that an inventory may not set, because the fleet sets them or relies on their
# default.
MANAGED_FLAGS: Final = {
    MASTER: ("name", "listen", "advertise", "peer-listen", "join", "token", "initial-cluster", "learner",
             "store", "trust-local", "insecure"),
    AGENT: ("name", "address", "join", "token", "master", "local-master", "reset"),
}  # fmt: skip

# The master's flag that makes it follow changes of its machine's address. `orchestra install` sets it.
FOLLOW_ADDRESS: Final = "follow-address"
# The agent's flag with the address at which other sites reach its machine.
PUBLIC_ADDRESS: Final = "public-address"
# Where programs on a master's machine reach that master.
LOCAL_MASTER: Final = f"127.0.0.1:{API_PORT}"

# The values of one role's flags, by the flags' names.
Settings = Mapping[str, object]


class Place(NamedTuple):
    """How a host is connected to the others. The default is one LAN."""

    # Hosts with the same number reach each other without NAT.
    site: int = 0
    # The public address that NAT maps to the machine, unless the inventory gives one.
    detected_address: str = ""
    # The public address that the host's master advertises. With "", other sites reach it through the mesh.
    master_address: str = ""
    # Whether other sites reach the host's WireGuard port.
    is_hub: bool = False
    # Whether the host's private network overlaps that of another site.
    overlaps: bool = False


@dataclass(frozen=True, slots=True)
class Installation:
    """The state of Orchestra's installation on a host."""

    # The current release, or "" if there is none.
    release: str = ""
    # The release to roll back to. It is set only while the host restarts with a new release or new settings.
    # So if it is set when a command begins, an earlier command was interrupted during such a restart.
    fallback: str = ""
    # The content of each installed role's configuration file, by role.
    settings: Mapping[str, Settings] = field(default_factory=dict)
    # The `Place.detected_address` with which the host was last configured.
    detected_address: str = ""
    # The host's address in the mesh between sites, if its master advertises that one. Otherwise "".
    mesh_address: str = ""

    @property
    def roles(self) -> tuple[str, ...]:
        """The installed roles, in the order in which they start."""
        return tuple(role for role in ROLES if role in self.settings)

    @property
    def name(self) -> str:
        """The host's name in the cluster, or "" if it has none."""
        return next((str(each.get("name", "")) for each in self.settings.values()), "")

    @property
    def address(self) -> str:
        """The address that the host's master advertises, or "" if it has no master."""
        advertised = self.settings.get(MASTER, {}).get("advertise")
        return host_and_port(str(advertised))[0] if advertised else ""

    def has_joined(self, role: str) -> bool:
        """Whether the role has joined the cluster. Until it has, its settings contain a join string."""
        return role in self.settings and "join" not in self.settings[role]


class ListedMaster(NamedTuple):
    """A master as `orchestra member list` shows it."""

    # "started", "unstarted", "unreachable", or a condition such as "DiskFull".
    status: str
    # Its Raft state, such as "leader", "follower" or "learner". This is unrelated to a host's roles.
    role: str
    # The HOST:PORT of its API.
    address: str = ""

    @property
    def is_working(self) -> bool:
        """Whether the master runs and the leader reaches it."""
        return self.status in ("started", "SlowDisk")

    @property
    def is_healthy(self) -> bool:
        """Whether the master works and votes, so that it counts towards a majority."""
        return self.is_working and self.role != "learner"


def target_and_port(host: InventoryHost) -> tuple[str, int]:
    """Returns the host name and port that SSH connects to.

    The pair is not always unique: two machines behind different SSH jump hosts may both be 10.0.0.5:22.
    """
    return host.target, host.port


def _by_unique_key(hosts: Iterable[InventoryHost]) -> dict[tuple[str, int, int], InventoryHost]:
    """Returns hosts by their SSH host name, their port, and the number of earlier hosts that share both."""
    found = {}
    counts = Counter[tuple[str, int]]()
    for host in hosts:
        found[*target_and_port(host), counts[target_and_port(host)]] = host
        counts[target_and_port(host)] += 1
    return found


def merge_hosts(
    known: Sequence[InventoryHost], given: Sequence[InventoryHost], *, from_arguments: bool
) -> list[InventoryHost]:
    """Returns the known hosts, updated from `given`, followed by the new hosts of `given`.

    `from_arguments` says that `given` comes from command-line arguments, which carry no settings. A known
    host then keeps its own settings, and a new one gets the settings that all known hosts share.
    """
    hosts = _by_unique_key(known)
    for key, host in _by_unique_key(given).items():
        if (old := hosts.get(key)) is not None:
            base = replace(old, user=host.user or old.user) if from_arguments else host
            host = replace(base, name=host.name or old.name, roles=host.roles or old.roles)
        elif from_arguments and known:
            users = {each.user for each in known}
            host = replace(
                host,
                user=host.user or (users.pop() if len(users) == 1 else ""),
                master=_shared_settings([each.master for each in known]),
                agent=_shared_settings([each.agent for each in known]),
            )
        hosts[key] = host
    return list(hosts.values())


def _shared_settings(settings: Sequence[Settings]) -> Settings:
    """Returns the flags that have the same value in all the settings, except those about one machine."""
    return {
        flag: value
        for flag, value in settings[0].items()
        if flag not in ("labels", PUBLIC_ADDRESS) and all(each.get(flag) == value for each in settings)
    }


def assign_roles(requested: Sequence[Collection[str]], masters: int = 0) -> list[frozenset[str]]:
    """Returns the roles of each host, given the roles that the inventory requests for each.

    Hosts without a role become agents. As many of them as are needed for a total of `masters` also become
    masters, in their order. If `masters` is 0, the total is the number of hosts that request that role. If
    none does, it is three, or one if fewer than three hosts have no role. Two would be worse than one: both
    have to run for a majority.

    Raises: OrchestraError.
    """
    explicit_masters = sum(MASTER in roles for roles in requested)
    unassigned = [index for index, roles in enumerate(requested) if not roles]
    wanted = masters or explicit_masters or (3 if len(unassigned) >= 3 else 1)
    if not explicit_masters <= wanted <= explicit_masters + len(unassigned):
        noun = "master" if wanted == 1 else "masters"
        raise OrchestraError(
            f"the fleet is to have {wanted} {noun}, but {explicit_masters} of its hosts have that role and "
            f"{len(unassigned)} have no role yet: set `roles` in the inventory"
        )
    assigned = [frozenset(roles or (AGENT,)) for roles in requested]
    for index in unassigned[: wanted - explicit_masters]:
        assigned[index] = frozenset(ROLES)
    return assigned


def settings_of(role: str, host: InventoryHost, address: str) -> Settings:
    """Returns the settings that a host's role should have. `address` is the one that a master advertises."""
    common = {"name": host.name, "data-dir": DATA_DIRS[role]}
    if role == AGENT:
        # Without a fixed address, the agent detects its machine's address, and follows changes of it.
        fixed_address = {"address": host.address} if host.address else {}
        # A master that may change its address is still reachable over loopback, also while the machine is
        # offline.
        may_move = MASTER in host.roles and host.master.get(FOLLOW_ADDRESS)
        local_master = {"local-master": LOCAL_MASTER} if may_move else {}
        return {**common, **fixed_address, **local_master, **agent_flags(host)}
    wildcard_address = "::" if ":" in address else "0.0.0.0"
    return {
        **common,
        "listen": host_port(wildcard_address, API_PORT),
        "advertise": host_port(address, API_PORT),
        "peer-listen": host_port(wildcard_address, PEER_PORT),
        **host.master,
    }


def given_public_host(agent_settings: Settings) -> str:
    """Returns the IP address or DNS name in an agent's --public-address, or "" if it has none."""
    try:
        return public_host(str(agent_settings.get(PUBLIC_ADDRESS, "")))
    except ValueError:
        return ""


def settings_across_sites(role: str, host: InventoryHost, address: str, installed: Installation) -> Settings:
    """Returns `settings_of`, with what follows from the addresses that the fleet has recorded on the host."""
    if installed.detected_address:
        host = replace(host, agent={PUBLIC_ADDRESS: installed.detected_address, **host.agent})
    settings = dict(settings_of(role, host, address))
    if role == AGENT:
        return settings
    if installed.mesh_address:
        # The address exists only while the mesh is up, and never changes.
        settings.pop(FOLLOW_ADDRESS, None)
    public = given_public_host(host.agent)
    if public and public != address:
        # kubectl verifies a master by the address that it has dialled.
        names = settings.get("tls-san") or []
        given = names if isinstance(names, list) else str(names).split(",")
        settings["tls-san"] = list(dict.fromkeys([*given, public]))
    return settings


def context_server(addresses: Mapping[str, str], local_name: str) -> str:
    """Returns the `server` of a fleet's context, given the masters' API addresses by name.

    `local_name` is the name of the host that is this machine, or "". Its master comes first, with a loopback
    address, which works whatever address the machine has.
    """
    local = [LOCAL_MASTER] if local_name in addresses else []
    return ",".join([*local, *(each for name, each in addresses.items() if each and name != local_name)])


def why_unchangeable(host: InventoryHost, installed: Installation) -> str:
    """Returns why an installed host cannot be changed to match the inventory, or "" if it can."""
    if installed.name and installed.name != host.name:
        return f"it is installed under the name {installed.name}"
    for role in installed.roles:
        if role not in host.roles:
            return f"it is installed as {role}, and the inventory does not give it that role"
        folder = installed.settings[role].get("data-dir")
        if folder != settings_of(role, host, address="")["data-dir"]:
            source = "its new settings name" if host.is_local else "the inventory names"
            return f"its {role} keeps its data in {folder}, and {source} another folder"
    return ""


def is_older(release: str, than: str) -> bool:
    """Whether a release has a lower version than another. Both are named VERSION-HASH."""
    return Version(release.rpartition("-")[0]) < Version(than.rpartition("-")[0])


def why_no_external_reboot(master_releases: Mapping[str, str]) -> str:
    """Returns why the masters cannot lead a host through a reboot that the fleet carries out, or "".

    A master of 0.7.0, which may become the leader at any time, would reboot the host too.
    """
    for name, release in sorted(master_releases.items()):
        if release and is_older(release, than="0.8.0.dev0-"):
            return (
                f"the master of {name} still runs {release}: run `orchestra fleet upgrade` first, "
                "or use `orchestra node reboot`"
            )
    return ""


def restart_rank(name: str, members: Mapping[str, ListedMaster]) -> int:
    """Returns a sort key that puts agents first and the leader last, so that leadership moves only once.

    `name` is a host's name in the cluster, and `members` has the masters by that name.
    """
    if name not in members:
        return 0
    return 2 if members[name].role == "leader" else 1


def masters_blocking_stop(name: str, members: Mapping[str, ListedMaster]) -> list[str]:
    """Returns the unhealthy masters that have to recover before the named host may stop.

    The list is empty if the host runs no master or an unhealthy one, as stopping it cannot break the quorum.
    """
    if name not in members or not members[name].is_healthy:
        return []
    return [other for other, member in members.items() if not member.is_healthy]
