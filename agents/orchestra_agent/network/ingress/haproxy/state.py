"""What a HAProxy holds, and the commands that bring it to a plan without a reload. Pure.

A running HAProxy cannot get new backends, so each configuration has spare ones. A backend serves one Service
until the next reload, and its servers are disabled and never deleted: before 3.0, a deleted server can leave
connections behind that still point to it.
"""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra_agent.network.ingress.haproxy.backends import HELD, SPARES
from orchestra_agent.network.ingress.haproxy.hosts import Step
from orchestra_agent.network.ingress.haproxy.plan import Frontend, Plan

# A reload frees them. Each takes about 5 kB.
_DISABLED_SERVERS_MAX: Final = 2000
_COMMAND_BYTES_MAX: Final = 30_000


def server_options(name: str) -> str:
    """The options that follow a server's arguments. Servers that are added at run time inherit nothing."""
    # Idle connections end before applications end them. One to the agent is not kept: it has been released,
    # and would not hold the next request.
    return "weight 1 pool-max-conn 0" if name == HELD else "weight 1 pool-max-conn -1 pool-purge-delay 1s"


class Slot(NamedTuple):
    """A backend in HAProxy."""

    name: str
    rules: str
    # The arguments of servers, by their names.
    enabled: Mapping[str, str]
    disabled: Mapping[str, str]


@dataclass(frozen=True)
class State:
    """What the files say and a running HAProxy holds. It may have more steps and backends than its plan."""

    frontends: dict[str, Frontend]
    steps: set[Step]
    # By the keys of backends.
    slots: dict[str, Slot]
    # The names of free backends, by their rules.
    spares: dict[str, list[str]]
    entries: dict[str, str]
    # Entries that nothing leads to. They stay for one more change, because a request may be on its way.
    leftovers: dict[str, str]
    crt_lists: dict[str, list[str]]
    # The digest of each certificate's file.
    pems: dict[str, str]

    def dump(self) -> bytes:
        """Encodes the state for the next agent."""
        return json.dumps(vars(self) | {"steps": list(self.steps)}).encode()

    @classmethod
    def load(cls, content: bytes) -> "State":
        """Decodes what `dump` has made. Raises: ValueError, TypeError, KeyError."""
        found = json.loads(content)
        found["frontends"] = {key: Frontend(*values) for key, values in found["frontends"].items()}
        found["slots"] = {key: Slot(*values) for key, values in found["slots"].items()}
        found["steps"] = set(map(tuple, found["steps"]))
        return cls(**found)


class Command(NamedTuple):
    """A command of HAProxy's socket."""

    text: str
    # What the reply contains after a success. With "" the reply is empty.
    success: str = ""


@dataclass
class Change:
    """Commands in three stages, so that every request finds all of its old route or all of its new one."""

    preparing: list[Command] = field(default_factory=list)
    switching: list[Command] = field(default_factory=list)
    clearing: list[Command] = field(default_factory=list)
    # The lines to delete from each front's crt-list, whose numbers only HAProxy knows.
    old_lines: dict[str, set[str]] = field(default_factory=dict)
    old_pems: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return any(vars(self).values())


def fresh(plan: Plan) -> State:
    """The state for a start or a reload. It has as many spare backends as used ones, so reloads get rarer."""
    used = Counter(pool.rules for pool in plan.pools.values() if pool.servers is not None)
    counts = Counter({rules: count for rules, count in used.items() if count > 1}) | Counter(SPARES)
    return State(
        plan.frontends,
        plan.steps,
        {key: Slot(key, pool.rules, pool.servers or {}, {}) for key, pool in plan.pools.items()},
        {
            rules: [f"b{kind}.{number}" for number in range(count)]
            for kind, (rules, count) in enumerate(counts.items())
        },
        plan.entries,
        {},
        plan.crt_lists,
        {file: pem.digest for file, pem in plan.pems.items()},
    )


def advance(state: State, plan: Plan) -> tuple[State, Change] | None:
    """Returns the next state with the way there, or None if the plan needs a reload."""
    if plan.frontends != state.frontends or not plan.steps <= state.steps:
        return None
    change = Change()
    slots = dict(state.slots)
    spares = {rules: list(names) for rules, names in state.spares.items()}
    _change_certificates(state, plan, change)
    routed: set[str] | None = None
    for key, pool in plan.pools.items():
        slot = slots.get(key)
        if slot is None and spares.get(pool.rules):
            slot = slots[key] = Slot(spares[pool.rules].pop(), pool.rules, {}, {})
        if slot is None or slot.rules != pool.rules:
            return None
        if pool.servers is not None and pool.servers != slot.enabled:
            routed = routed or set(state.entries.values())
            slots[key] = _change_servers(slot, pool.servers, slot.name in routed, change)
    if sum(len(slot.disabled) for slot in slots.values()) > _DISABLED_SERVERS_MAX:
        return None
    if any(len(command.text) > _COMMAND_BYTES_MAX for command in change.preparing):
        return None
    entries = {key: slots[value].name if value in slots else value for key, value in plan.entries.items()}
    leftovers = _change_entries(state, entries, change)
    pems = {file: pem.digest for file, pem in plan.pems.items()}
    return State(
        state.frontends, state.steps, slots, spares, entries, leftovers, plan.crt_lists, pems
    ), change


def _change_certificates(state: State, plan: Plan, change: Change) -> None:
    for file, pem in plan.pems.items():
        if file not in state.pems:
            change.preparing.append(Command(f"new ssl cert {file}", "New empty"))
        if state.pems.get(file) != pem.digest:
            # An empty line would end the payload.
            lines = b"\n".join(filter(None, map(bytes.strip, pem.content.splitlines())))
            payload = lines.decode(errors="surrogateescape")
            change.preparing.append(Command(f"set ssl cert {file} <<\n{payload}\n", "Transaction created"))
            change.preparing.append(Command(f"commit ssl cert {file}", "Success!"))
    for front, new in plan.crt_lists.items():
        if new != state.crt_lists[front]:
            old = set(state.crt_lists[front])
            for line in new:
                if line not in old:
                    change.preparing.append(
                        Command(f"add ssl crt-list {front}.list <<\n{line}\n", "Success!")
                    )
            if gone := old.difference(new):
                change.old_lines[front] = gone
    change.old_pems = [file for file in state.pems if file not in plan.pems]


def _change_servers(slot: Slot, servers: Mapping[str, str], is_routed: bool, change: Change) -> Slot:
    for name, arguments in servers.items():
        if name not in slot.enabled:
            if name not in slot.disabled:
                adding = f"add server {slot.name}/{name} {arguments} {server_options(name)}"
                change.preparing.append(Command(adding, "New server registered"))
            change.preparing.append(Command(f"enable server {slot.name}/{name}"))
    # A backend that has lost its routes keeps its servers. They must go before it gets a route again.
    stage = change.clearing if is_routed else change.preparing
    stage += (Command(f"disable server {slot.name}/{name}") for name in slot.enabled if name not in servers)
    disabled = {name: each for name, each in {**slot.disabled, **slot.enabled}.items() if name not in servers}
    return Slot(slot.name, slot.rules, servers, disabled)


def _change_entries(state: State, entries: Mapping[str, str], change: Change) -> dict[str, str]:
    """Writes longer keys first and deletes them last, so that no request meets a third route."""
    held = state.entries | state.leftovers
    changed = [key for key, value in entries.items() if held.get(key) != value]
    # Paths lead to chains, and both lead to weights.
    for key in sorted(changed, key=lambda key: (key[:2] != "/w", key[:2] != "/c", -len(key))):
        change.switching.append(_map_command("set" if key in held else "add", key, entries[key]))
    gone = state.entries.keys() - entries.keys()
    if not change and not gone:
        return state.leftovers
    leftovers = {key: held[key] for key in gone if key.startswith("/")}
    for key in sorted(held.keys() - entries.keys() - leftovers.keys(), key=len):
        change.switching.append(_map_command("del", key))
    return leftovers


def _map_command(verb: str, *words: str) -> Command:
    """Keys and values have neither white space nor backslashes."""
    return Command(" ".join((verb, "map routes.map", *words)).replace(";", "\\;"))
