"""Models the contents of the ingress proxy's running HAProxy, and computes the commands that update it.

`advance_state` computes how to reach a plan without a reload, and `fresh_state` computes the state after a
reload.

A plan refers to a backend by a "backend key": a digest of its rules, its Service port and its protocol, but
not of its servers.

HAProxy routes by look-ups in the file routes.map (see `hosts.py`). The longest key that is a prefix of the
request's host and path wins. Its value usually names a backend: by backend key in a plan, by section name in
a state. Otherwise the value leads to a second look-up in the same file, among the "indirect" entries:

- those whose keys begin with "/w" split the traffic among several backends by weight;
- those whose keys begin with "/c" choose a backend by further conditions, such as on headers.

A running HAProxy cannot get new backends, so each configuration has spare ones. Once used, a backend serves
one Service until the next reload. A server that it no longer needs is disabled rather than deleted, because
before HAProxy 3.0 a deleted server can leave connections behind that still point to it.
"""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import HELD, MIN_SPARE_BACKENDS
from orchestra_agent.features.ingress.haproxy.hosts import Step
from orchestra_agent.features.ingress.haproxy.plan import Frontend, ProxyPlan
from orchestra_agent.features.ingress.haproxy.spec import Resource, with_backends_renamed

# Above this number of disabled servers, HAProxy is reloaded to free them. Each takes about 5 kB.
_DISABLED_SERVERS_MAX: Final = 2000
# A longer command leads to a reload instead. Commands have to fit in HAProxy's buffer (tune.bufsize, 32768).
_COMMAND_BYTES_MAX: Final = 30_000


def server_options(name: str) -> str:
    """Returns the options that follow a server's arguments. Servers added at run time inherit no defaults."""
    if name == HELD:
        # The server with this name is a socket of the agent, which holds requests while a Service is scaled
        # to zero. Once a pod runs, the agent only relays that connection's bytes. So HAProxy must not reuse
        # the connection for a later request, which may have to be held again.
        return "weight 1 pool-max-conn 0"
    # Close idle connections early, before applications close them.
    return "weight 1 pool-max-conn -1 pool-purge-delay 1s"


class BackendSlot(NamedTuple):
    """A backend section that exists in HAProxy."""

    # The section's name: the backend key, or the name of the spare backend that was taken for it.
    name: str
    # The lines of the section, without its servers.
    rules: str
    # Each server's arguments, such as its address and protocol, by the server's name.
    enabled: Mapping[str, str]
    disabled: Mapping[str, str]


@dataclass(frozen=True)
class ProxyState:
    """What the running HAProxy and its files contain, including parts that the latest plan no longer needs.

    It is stored as JSON, and read after a restart or an upgrade of the agent, so the names of the fields must
    not change.
    """

    # The settings of each frontend that only a reload can change, such as its port, by the frontend's name.
    frontends: dict[str, Frontend]
    # The routing steps that the frontend sections contain. A step is one look-up in routes.map, or one group
    # of conditions, such as on headers. Only a reload can add one.
    steps: set[Step]
    # By backend key.
    slots: dict[str, BackendSlot]
    # The names of the unused backends, by the lines of their section.
    spares: dict[str, list[str]]
    # The entries of routes.map.
    entries: dict[str, str]
    # Indirect entries (/w and /c) that no other entry refers to any more. They stay in the map for one more
    # change, because a request may have done its first look-up before this change, and still need them.
    leftovers: dict[str, str]
    # The lines of each frontend's crt-list.
    crt_lists: dict[str, list[str]]
    # The digest of each certificate, by its file name.
    pems: dict[str, str]
    # The further sections, global settings and files that backends need. Only a reload can add one.
    resources: set[Resource] = field(default_factory=set)

    def options(self) -> routes.ProxyOptions:
        """Returns the cluster's settings, which each frontend has a copy of."""
        copies = (frontend.options for frontend in self.frontends.values())
        return routes.ProxyOptions.FromString(bytes.fromhex(next(copies, "")))

    @property
    def has_access_log(self) -> bool:
        """Whether any route's successful requests are logged."""
        return any(frontend.has_access_log for frontend in self.frontends.values())

    def dump(self) -> bytes:
        """Encodes the state, so that the agent can load it after a restart."""
        return json.dumps(
            vars(self) | {"steps": list(self.steps), "resources": list(self.resources)}
        ).encode()

    @classmethod
    def load(cls, content: bytes) -> "ProxyState":
        """Decodes what `dump` has made. Raises: ValueError, TypeError, KeyError."""
        fields = json.loads(content)
        fields["frontends"] = {key: Frontend(*values) for key, values in fields["frontends"].items()}
        fields["slots"] = {key: BackendSlot(*values) for key, values in fields["slots"].items()}
        fields["steps"] = set(map(tuple, fields["steps"]))
        fields["resources"] = {Resource(*values) for values in fields["resources"]}
        return cls(**fields)


class RuntimeCommand(NamedTuple):
    """A command of HAProxy's runtime API."""

    text: str
    # A text that the reply contains after a success. "" means that the reply must be empty.
    success: str = ""


@dataclass
class RuntimeChange:
    """Commands in three stages, so that a request sees either all of its old route or all of its new one."""

    # Add the certificates and servers that the new routes need.
    preparing: list[RuntimeCommand] = field(default_factory=list)
    # Change the map's entries.
    switching: list[RuntimeCommand] = field(default_factory=list)
    # Disable the servers that only the old routes needed.
    clearing: list[RuntimeCommand] = field(default_factory=list)
    # The lines to delete from each frontend's crt-list. They are not commands yet, because only HAProxy knows
    # their line numbers.
    old_lines: dict[str, set[str]] = field(default_factory=dict)
    # The certificate files to delete.
    old_pems: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return any(vars(self).values())


def fresh_state(plan: ProxyPlan) -> ProxyState:
    """Returns the state for a start or a reload.

    The more backends the plan has, the more spare ones are added, so that reloads become rarer.
    """
    used = Counter(pool.rules for pool in plan.pools.values() if pool.servers is not None)
    # A spare can serve only a pool with the same `rules`. Rules that N > 1 pools share get N spares.
    # MIN_SPARE_BACKENDS has a minimum number of spares for some common rules (`|` takes the larger count).
    counts = Counter({rules: count for rules, count in used.items() if count > 1}) | Counter(
        MIN_SPARE_BACKENDS
    )
    return ProxyState(
        frontends=plan.frontends,
        steps=plan.steps,
        slots={
            key: BackendSlot(key, pool.rules, enabled=pool.servers or {}, disabled={})
            for key, pool in plan.pools.items()
        },
        spares={
            rules: [f"b{rules_index}.{number}" for number in range(count)]
            for rules_index, (rules, count) in enumerate(counts.items())
        },
        entries=plan.entries,
        leftovers={},
        crt_lists=plan.crt_lists,
        pems={file: pem.digest for file, pem in plan.pems.items()},
        resources=plan.all_resources(),
    )


def advance_state(state: ProxyState, plan: ProxyPlan) -> tuple[ProxyState, RuntimeChange] | None:
    """Returns the next state and the commands that lead to it, or None if the plan needs a reload."""
    if plan.frontends != state.frontends or not plan.steps <= state.steps:
        return None
    if not plan.all_resources() <= state.resources:
        return None
    change = RuntimeChange()
    slots = dict(state.slots)
    spares = {rules: list(names) for rules, names in state.spares.items()}
    _change_certificates(state, plan, change)
    # The backends to which the map leads now. It is computed only if needed.
    routed: set[str] | None = None
    for key, pool in plan.pools.items():
        slot = slots.get(key)
        if slot is None and spares.get(pool.rules):
            slot = slots[key] = BackendSlot(spares[pool.rules].pop(), pool.rules, enabled={}, disabled={})
        if slot is None or slot.rules != pool.rules:
            return None
        if pool.servers is not None and pool.servers != slot.enabled:
            routed = routed or {target.partition(":")[0] for target in state.entries.values()}
            slots[key] = _change_servers(slot, pool.servers, slot.name in routed, change)
    if sum(len(slot.disabled) for slot in slots.values()) > _DISABLED_SERVERS_MAX:
        return None
    if any(len(command.text) > _COMMAND_BYTES_MAX for command in change.preparing):
        return None
    taken_spares = {key: slot.name for key, slot in slots.items() if slot.name != key}
    entries = with_backends_renamed(plan.entries, taken_spares)
    leftovers = _change_entries(state, entries, change)
    pems = {file: pem.digest for file, pem in plan.pems.items()}
    next_state = ProxyState(
        state.frontends, state.steps, slots, spares, entries, leftovers, plan.crt_lists, pems, state.resources
    )
    return next_state, change


def _change_certificates(state: ProxyState, plan: ProxyPlan, change: RuntimeChange) -> None:
    for file, pem in plan.pems.items():
        if file not in state.pems:
            change.preparing.append(RuntimeCommand(f"new ssl cert {file}", "New empty"))
        if state.pems.get(file) != pem.digest:
            # An empty line would end the payload.
            lines = b"\n".join(filter(None, map(bytes.strip, pem.content.splitlines())))
            payload = lines.decode(errors="surrogateescape")
            change.preparing.append(
                RuntimeCommand(f"set ssl cert {file} <<\n{payload}\n", "Transaction created")
            )
            change.preparing.append(RuntimeCommand(f"commit ssl cert {file}", "Success!"))
    for frontend, new in plan.crt_lists.items():
        if new != state.crt_lists[frontend]:
            old = set(state.crt_lists[frontend])
            for line in new:
                if line not in old:
                    change.preparing.append(
                        RuntimeCommand(f"add ssl crt-list {frontend}.list <<\n{line}\n", "Success!")
                    )
            if gone := old.difference(new):
                change.old_lines[frontend] = gone
    change.old_pems = [file for file in state.pems if file not in plan.pems]


def _change_servers(
    slot: BackendSlot, servers: Mapping[str, str], is_routed: bool, change: RuntimeChange
) -> BackendSlot:
    """Adds the commands that give a backend these servers. `is_routed` says whether it gets requests now."""
    for name, arguments in servers.items():
        if name not in slot.enabled:
            if name not in slot.disabled:
                adding = f"add server {slot.name}/{name} {arguments} {server_options(name)}"
                change.preparing.append(RuntimeCommand(adding, "New server registered"))
            change.preparing.append(RuntimeCommand(f"enable server {slot.name}/{name}"))
    # A backend that has lost its routes keeps its old servers. They must be disabled before it gets a route
    # again.
    stage = change.clearing if is_routed else change.preparing
    stage += (
        RuntimeCommand(f"disable server {slot.name}/{name}") for name in slot.enabled if name not in servers
    )
    disabled = {name: each for name, each in {**slot.disabled, **slot.enabled}.items() if name not in servers}
    return BackendSlot(slot.name, slot.rules, servers, disabled)


def _change_entries(state: ProxyState, entries: Mapping[str, str], change: RuntimeChange) -> dict[str, str]:
    """Adds the commands that change the map, and returns the new leftovers.

    Longer keys are written first and deleted last. If the path /a were added before /a/b, for example, a
    request for /a/b would briefly go to the backend of /a, which is neither its old nor its new one.
    """
    current = state.entries | state.leftovers
    changed = [key for key, value in entries.items() if current.get(key) != value]
    # Write an entry before those that refer to it: first /w, then /c, then the entries for hosts and paths.
    for key in sorted(changed, key=lambda key: (key[:2] != "/w", key[:2] != "/c", -len(key))):
        change.switching.append(_map_command("set" if key in current else "add", key, entries[key]))
    gone = state.entries.keys() - entries.keys()
    if not change and not gone:
        return state.leftovers
    # Only the keys of indirect entries begin with "/".
    leftovers = {key: current[key] for key in gone if key.startswith("/")}
    for key in sorted(current.keys() - entries.keys() - leftovers.keys(), key=len):
        change.switching.append(_map_command("del", key))
    return leftovers


def _map_command(verb: str, *words: str) -> RuntimeCommand:
    """Returns a command for routes.map. Only ";" is escaped: entries have no white space or backslashes."""
    return RuntimeCommand(" ".join((verb, "map routes.map", *words)).replace(";", "\\;"))
