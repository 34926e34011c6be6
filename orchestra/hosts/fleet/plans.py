"""Pure functions that decide each host's roles and settings, and the order in which hosts change."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field, replace
from typing import Final, NamedTuple

from packaging.version import Version

from orchestra.base.addresses import API_PORT, PEER_PORT, host_and_port, host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet.inventory.files import Host
from orchestra.hosts.fleet.labels import agent_flags
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, MASTER, ROLES

# The flags that a fleet sets itself, or relies on.
OWN_FLAGS: Final = {
    MASTER: ("name", "listen", "advertise", "peer-listen", "join", "token", "initial-cluster", "learner",
             "store", "trust-local", "insecure"),
    AGENT: ("name", "address", "join", "token", "master", "reset"),
}  # fmt: skip

Settings = Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Installed:
    """The state of Orchestra's installation on a host."""

    release: str = ""
    # The release to roll back to. It is set only while a change has not yet proved healthy.
    fallback: str = ""
    # The content of each installed role's configuration file, by role.
    settings: Mapping[str, Settings] = field(default_factory=dict)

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


class Member(NamedTuple):
    """A master as `orchestra member list` shows it."""

    status: str
    role: str
    address: str = ""

    @property
    def is_healthy(self) -> bool:
        """Whether the master runs and votes, so that it counts towards a majority."""
        return self.status == "started" and self.role != "learner"


def key_of(host: Host) -> tuple[str, int]:
    """Returns the key that identifies a host within a fleet, unless jump hosts give it to several."""
    return host.target, host.port


def keyed(hosts: Iterable[Host]) -> dict[tuple[str, int, int], Host]:
    """Returns hosts by their keys. Those with equal keys are told apart by their order."""
    found = {}
    counts = Counter[tuple[str, int]]()
    for host in hosts:
        found[*key_of(host), counts[key_of(host)]] = host
        counts[key_of(host)] += 1
    return found


def merged(known: Sequence[Host], given: Sequence[Host], *, are_words: bool) -> list[Host]:
    """Returns the known hosts, updated from `given`, followed by the new hosts of `given`.

    `are_words` says that `given` comes from command-line arguments, which carry no settings. A known host
    then keeps its own settings, and a new one gets the settings that all known hosts share.
    """
    hosts = keyed(known)
    for key, host in keyed(given).items():
        if (old := hosts.get(key)) is not None:
            base = replace(old, user=host.user or old.user) if are_words else host
            host = replace(base, name=host.name or old.name, roles=host.roles or old.roles)
        elif are_words and known:
            users = {each.user for each in known}
            host = replace(
                host,
                user=host.user or (users.pop() if len(users) == 1 else ""),
                master=_shared([each.master for each in known]),
                agent=_shared([each.agent for each in known]),
            )
        hosts[key] = host
    return list(hosts.values())


def _shared(settings: Sequence[Settings]) -> Settings:
    return {
        flag: value
        for flag, value in settings[0].items()
        if flag != "labels" and all(each.get(flag) == value for each in settings)
    }


def assign_roles(asked: Sequence[Collection[str]], masters: int = 0) -> list[frozenset[str]]:
    """Returns the roles of each host, given the roles that the inventory asks for.

    Hosts without a role become agents, and the first of them become masters too until there are `masters`. If
    neither `masters` nor the inventory says how many, there are three, or one in a fleet of fewer than three
    hosts: two masters fail twice as often as one.

    Raises: OrchestraError.
    """
    named = sum(MASTER in roles for roles in asked)
    free = [n for n, roles in enumerate(asked) if not roles]
    wanted = masters or named or (3 if len(free) >= 3 else 1)
    if not named <= wanted <= named + len(free):
        raise OrchestraError(
            f"the fleet is to have {wanted} master{'s' * (wanted != 1)}, but {named} of its hosts have that "
            f"role and {len(free)} have no role yet: set `roles` in the inventory"
        )
    chosen = free[: wanted - named]
    return [frozenset(ROLES if n in chosen else roles or (AGENT,)) for n, roles in enumerate(asked)]


def settings_of(role: str, host: Host, address: str) -> Settings:
    """The content of a role's configuration file."""
    common = {"name": host.name, "data-dir": DATA_DIRS[role]}
    if role == AGENT:
        # Without an address, a node follows that of its machine.
        return {**common, **({"address": host.address} if host.address else {}), **agent_flags(host)}
    everywhere = "::" if ":" in address else "0.0.0.0"
    return {
        **common,
        "listen": host_port(everywhere, API_PORT),
        "advertise": host_port(address, API_PORT),
        "peer-listen": host_port(everywhere, PEER_PORT),
        **host.master,
    }


def why_unchangeable(host: Host, installed: Installed) -> str:
    """Says why an installed host cannot become what the inventory asks, or returns "" if it can."""
    if installed.name and installed.name != host.name:
        return f"it is installed under the name {installed.name}"
    for role in installed.roles:
        if role not in host.roles:
            return f"it is installed as {role}, and the inventory does not give it that role"
        folder = installed.settings[role].get("data-dir")
        if folder != settings_of(role, host, "")["data-dir"]:
            return f"its {role} keeps its data in {folder}, and the inventory names another folder"
    return ""


def is_older(release: str, than: str) -> bool:
    """Compares the versions of two releases, which are named VERSION-HASH."""
    return Version(release.rpartition("-")[0]) < Version(than.rpartition("-")[0])


def turn_of(name: str, members: Mapping[str, Member]) -> int:
    """Returns a sort key that puts agents first and the leader last, so that leadership moves only once."""
    return 0 if name not in members else 2 if members[name].role == "leader" else 1


def other_masters_away(name: str, members: Mapping[str, Member]) -> list[str]:
    """The masters that have to be back before this host may stop."""
    if name not in members or not members[name].is_healthy:
        return []
    return [other for other, member in members.items() if not member.is_healthy]
