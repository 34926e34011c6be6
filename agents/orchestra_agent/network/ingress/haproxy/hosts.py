"""One host of the model as entries of the map, backends and rules of its frontend. Pure.

A request's key is HOST:FRONT/PATH? and the longest entry that begins it wins. An entry's value is one of:

    bKEY[:TEXT]     a backend
    /wKEY           weights: the entry that begins /wKEY:RANDOM has the backend
    /cKEY:HOST      a chain of conditions in the frontend: the entry /cKEY:HOST:NUMBER. has the next value

Only paths whose first rule has conditions lead to a chain. Hosts with the same conditions share one.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.objects.network.path_patterns import RuleOutline, literal_start, serving_order
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy import backends
from orchestra_agent.network.ingress.haproxy.backends import Backend, section
from orchestra_agent.network.ingress.haproxy.conditions import (
    other_tests,
    path_tests,
    widened_prefix,
    widened_tests,
)
from orchestra_agent.network.ingress.haproxy.escaping import Unservable, digest, shown
from orchestra_agent.network.ingress.haproxy.paths import compared_form

# Levels, in the order in which they are searched. A wildcard's is ALL_NAMES less the labels of its suffix.
EXACT: Final = 0
ONE_LABEL: Final = 1
ALL_NAMES: Final = 1000
# The level of ACLs, which come before all that uses them.
DEFINITIONS: Final = -1
# The random numbers for weights have four digits, after a leading 1.
SHARES: Final = 10_000
# PCRE does not count all its steps, so a pattern's time can grow with the square of a path's length. HAProxy
# aborts when one request holds it for two seconds.
_MATCHED_BYTES_MAX: Final = 4096
NAME: Final = re.compile(r"(\*\.)?[-a-z0-9_]{1,253}(\.[-a-z0-9_]{1,253}){0,126}|")

# (front's id, level, lines of the frontend). A step without lines only asks for the level's look-up.
Step = tuple[str, int, str]


@dataclass
class HostPlan:
    """What one host adds to the configuration."""

    entries: dict[str, str] = field(default_factory=dict)
    backends: dict[str, Backend] = field(default_factory=dict)
    steps: set[Step] = field(default_factory=set)
    # Lines with users' texts, which HAProxy may reject.
    snippets: set[str] = field(default_factory=set)
    refused: dict[str, str] = field(default_factory=dict)


class _Rule(NamedTuple):
    # The path's part of a key: PREFIX/ or EXACT? and / for a pattern.
    key: str
    is_conditional: bool
    # The lines that define its ACLs, by their names.
    acls: dict[str, str]
    target: str
    is_pattern: bool = False
    # It answers 500 in place of an unservable rule, and matches more than that one may have.
    is_widened: bool = False


def front_id(name: str) -> str:
    """What stands for a front in the configuration."""
    return "f" + digest(name)[:12]


def level_mark(front: str, level: int) -> str:
    """What stands between the name and the path in a key. No name of a request has a colon."""
    return f":{front}.{level}"


def plan_host(host: routes.Host, front: routes.Front, rejected: Mapping[str, str]) -> HostPlan:
    """Compiles a host. `rejected` has the snippets that HAProxy does not take, with its reasons."""
    plan = HostPlan()
    rules = []
    if not NAME.fullmatch(host.name):
        plan.refused = {rule.source: f"{shown(host.name)} is no host name" for rule in host.rules}
        return plan
    for rule in host.rules:
        try:
            rules.append(_compile(rule, front, rejected, plan))
        except Unservable as why:
            plan.refused.setdefault(rule.source, str(why))
            rules.append(_failing(rule, rejected, plan))
    if any(each.is_widened for each in rules):
        outlines = [_outline(given, compiled) for given, compiled in zip(host.rules, rules, strict=True)]
        rules = [rules[index] for index in serving_order(outlines)]
    if host.ends_search:
        rules.append(_Rule("/", False, {}, backends.NOT_FOUND.key))

    place = front_id(front.name)
    level = _level(host)
    start = host.name.removeprefix("*.") + level_mark(place, level)
    direct, chained = _decide(rules)
    chain = f"/c{level}.{digest([list(rule.acls) for rule in chained])}"
    own_chain = f"{chain}:{digest(start)}"
    lines = []
    if any(rule.is_pattern for rule in chained):
        lines.append(
            backends.refusing(414, "the path is too long for this host's patterns")
            + f" if {{ var(txn.to) -m beg {chain} }} {{ var(txn.path),length gt {_MATCHED_BYTES_MAX} }}"
        )
    for number, (_, _, acls, target, _, _) in enumerate(chained):
        plan.entries[f"{own_chain}:{number}."] = target
        plan.steps.update((place, DEFINITIONS, acl) for acl in acls.values())
        lines.append(
            f"http-request set-var(txn.to) var(txn.to),concat(:{number}.),map_beg(routes.map)"
            f" if {' '.join(['{ var(txn.to) -m beg', chain, '}', *acls])}"
        )
    plan.steps.add((place, level, section(lines)))
    for key, target in direct.items():
        entry = start + key
        plan.entries[entry] = target or own_chain
        if key.endswith("/") and key != "/":
            plan.entries.setdefault(entry[:-1] + "?", plan.entries[entry])
    return plan


def _level(host: routes.Host) -> int:
    if not host.name.startswith("*."):
        return EXACT if host.name else ALL_NAMES
    return ONE_LABEL if host.one_label else ALL_NAMES - host.name.count(".")


def _decide(rules: list[_Rule]) -> tuple[dict[str, str], list[_Rule]]:
    """Returns the target of each key, or "" where conditions decide, and the rules that the chain needs."""
    first: dict[str, int] = {}
    first_certain: dict[str, int] = {}
    for number, rule in enumerate(rules):
        first.setdefault(rule.key, number)
        if not rule.is_conditional:
            first_certain.setdefault(rule.key, number)
    direct: dict[str, str] = {}
    # For each key, the last of its rules that a request may reach in the chain.
    reached: dict[str, int] = {}
    for key in first:
        covering = [each for each in _covering(key) if each in first]
        best = rules[min(first[each] for each in covering)]
        direct[key] = "" if best.is_conditional else best.target
        if best.is_conditional:
            last = min(first_certain.get(each, len(rules)) for each in covering)
            for each in covering:
                reached[each] = max(reached.get(each, 0), last)
    return direct, [rule for number, rule in enumerate(rules) if number <= reached.get(rule.key, -1)]


def _covering(key: str) -> Iterator[str]:
    """The keys of all rules that match the paths of this key."""
    yield key
    path = key[:-1] + "/"
    yield from (path[: slash.end()] for slash in re.finditer("/", path))


def _acl(test: str) -> tuple[str, str]:
    """Returns the name of an ACL, and the line that defines it."""
    name = f"a{digest(test)}"
    return name, section([f"acl {name} {test}"])


def _failing(rule: routes.Rule, rejected: Mapping[str, str], plan: HostPlan) -> _Rule:
    """Returns the rule that answers 500 in place of an unservable one, and adds its backend to the plan.

    Without it the requests would go to the next rule, which may lead to another application, or to the same
    one without the headers that protect it.
    """
    tests = widened_tests(rule, lambda test: _acl(test)[1] in rejected)
    try:
        is_widened = tests != path_tests(rule.path) + other_tests(rule)
    except Unservable:
        is_widened = True
    acls = dict(map(_acl, tests))
    backend = backends.unservable(rule)
    plan.snippets.update(acls.values())
    plan.backends[backend.key] = backend
    # The key "/" puts it into the chain of every later rule, whatever its own path is.
    return _Rule("/", bool(acls), acls, backend.key, rule.path.type == routes.Match.PATTERN, is_widened)


def _outline(given: routes.Rule, compiled: _Rule) -> RuleOutline:
    if compiled.is_widened:
        return RuleOutline(given.source, widened_prefix(given.path), is_widened=True)
    path = given.path.value
    return RuleOutline(given.source, literal_start(path) if compiled.is_pattern else path)


def _compile(rule: routes.Rule, front: routes.Front, rejected: Mapping[str, str], plan: HostPlan) -> _Rule:
    """Adds a rule's backends to the plan. Raises: Unservable, before it adds anything."""
    others = other_tests(rule)
    is_pattern = rule.path.type == routes.Match.PATTERN
    acls = dict(map(_acl, path_tests(rule.path) + others))
    key = "/"
    if not is_pattern:
        key = compared_form(rule.path) + ("?" if rule.path.type == routes.Match.EXACT else "/")

    text = ""
    weights = dict[Backend, int]()
    if rule.HasField("redirect"):
        weights[backends.redirecting(rule, front)] = 1
    elif rule.HasField("answer"):
        backend, text = backends.answering(rule)
        weights[backend] = 1
    elif not rule.backends:
        weights[backends.invalid(rule)] = 1
    else:
        for reference in rule.backends:
            backend = backends.forwarding(rule, reference)
            weights[backend] = weights.get(backend, 0) + max(reference.weight, 1)

    is_conditional = is_pattern or bool(others)
    snippets = {backend.rules for backend in weights} | set(acls.values() if is_conditional else ())
    for snippet in sorted(snippets & rejected.keys()):
        raise Unservable(f"HAProxy rejects a rule: {rejected[snippet]}")
    plan.snippets |= snippets
    plan.backends |= {backend.key: backend for backend in weights}
    return _Rule(key, is_conditional, acls, _target(weights, plan.entries) + text, is_pattern)


def _target(weights: Mapping[Backend, int], entries: dict[str, str]) -> str:
    """The key of the one backend, or that of entries which share the random numbers among several."""
    shares = [(backend.key, weight) for backend, weight in weights.items()]
    if len(shares) == 1:
        return shares[0][0]
    target = f"/w{digest(shares)}"
    total = sum(weights.values())
    passed = 0
    low = SHARES
    for count, (key, weight) in enumerate(shares, 1):
        passed += weight
        # Each backend gets one number at least.
        high = SHARES + count + max(SHARES - len(shares), 0) * passed // total
        while low < high:
            block = next(size for size in (1000, 100, 10, 1) if low % size == 0 and low + size <= high)
            entries[f"{target}:{low // block}"] = key
            low += block
    return target
