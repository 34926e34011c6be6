"""Compiles the routing rules of one host name into HAProxy map entries, backends and frontend rules.

A "host" is one host name on a front, with its rules in order of precedence.

HAProxy routes by look-ups in one map, because a map can be changed without a reload. Each host has a "level",
a number for how specific its name is. HAProxy tries the levels in order, from exact names to the shortest
wildcard. At each level it looks up the string `HOST:FRONT.LEVEL/PATH?`, such as `example.com:f12ab.0/shop?`
for a request to example.com/shop. The longest entry that is a prefix of that string wins. The `?` marks the
end of the request's path, so that an entry can match an exact path.

An entry's value, its "target", is one of these. Words in capitals are placeholders, and the rest is literal.

    bHASH[:...]       the backend with the `key` bHASH; `request_log/labels.py` explains the further fields
    /wHASH            a weighted choice: HAProxy appends `:` and a random number, and looks that up in the map
    /cCHAIN:HOSTHASH  a chain: if its rule number N matches, HAProxy appends `:N.`, and looks that up

CHAIN is the level and a hash of the chain's conditions. HOSTHASH is a hash of `HOST:FRONT.LEVEL`.

A chain is a list of conditional rules in the frontend, of which the first that matches wins. It is needed for
matches that a map cannot express: patterns (regular expressions), methods, headers and query parameters. The
target of a path is a chain only if the first rule that can match the path has such conditions. Hosts with the
same conditions share one chain. The variable txn.to holds a request's current target.

A rule is "unservable" if HAProxy cannot express it or has rejected it. It is then replaced by a rule that
responds with 500. The replacement is "widened" if it matches more requests than the original, because an
invalid condition had to be relaxed.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.features.ingress.model.path_patterns import RuleOutline, literal_start, serving_order
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy import backends
from orchestra_agent.features.ingress.haproxy.conditions import (
    mismatch_test,
    other_tests,
    path_tests,
    widened_prefix,
    widened_tests,
)
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest, quote_for_message
from orchestra_agent.features.ingress.haproxy.exposure import PRIVATE_MARK
from orchestra_agent.features.ingress.haproxy.paths import normalized_path
from orchestra_agent.features.ingress.haproxy.policies.client_certificates import with_host_settings
from orchestra_agent.features.ingress.haproxy.request_log.labels import Label, labeled_target, labels_in
from orchestra_agent.features.ingress.haproxy.rule_expansion import expand_rule
from orchestra_agent.features.ingress.haproxy.spec import (
    BackendSpec,
    Line,
    Resource,
    error_response_rule,
    front_id,
    section,
)

# The levels of hosts, which are searched in ascending order: exact names, wildcards for one label, wildcards
# for any number of labels, and the host that matches all names. The level of the third kind is ALL_NAMES
# minus the number of labels in its suffix, so longer suffixes come first.
EXACT: Final = 0
ONE_LABEL: Final = 1
ALL_NAMES: Final = 1000
# Stands in place of a level in a `Step` that defines an ACL. Such steps precede the rules that use the ACL.
DEFINITIONS: Final = -1
# A weighted choice picks a random number from 10000 to 19999, so that all numbers have the same length.
WEIGHT_RANGE: Final = 10_000
# The longest path that is matched against patterns. The time of a match can grow with the square of the
# path's length, and HAProxy's process aborts when one request blocks it for two seconds.
_MATCHED_BYTES_MAX: Final = 4096
# The path keys of a rule that is a candidate for every path.
_ALL_PATHS: Final = ("/",)
# A valid host name, a wildcard, or "", which is the name of the host that matches all requests.
HOST_NAME_PATTERN: Final = re.compile(r"(\*\.)?[-a-z0-9_]{1,253}(\.[-a-z0-9_]{1,253}){0,126}|")

# A part of a frontend's configuration: (the frontend's name from `front_id`, the level, the lines). If the
# lines are "", the step only tells the caller that the frontend needs a map look-up at this level.
Step = tuple[str, int, str]


@dataclass
class HostPlan:
    """What one host adds to the configuration."""

    # The sources whose rules and stream are private.
    private_sources: frozenset[str] = frozenset()
    # The entries of the map.
    entries: dict[str, str] = field(default_factory=dict)
    # By `BackendSpec.key`, the name by which map entries refer to a backend.
    backends: dict[str, BackendSpec] = field(default_factory=dict)
    steps: set[Step] = field(default_factory=set)
    # The backend sections and ACL definitions. They contain values from users' routing rules, such as
    # patterns and headers, so HAProxy has to validate them, and may reject them.
    snippets: set[str] = field(default_factory=set)
    # Why a rule cannot be served, by the KIND/NAMESPACE/NAME of the object that it came from.
    refused: dict[str, str] = field(default_factory=dict)
    # The labels in the map's entries, each with its route's switch for the access log.
    labels: dict[Label, bool | None] = field(default_factory=dict)
    # `tls/connections.py` sets the remaining fields: the target of the host's stream, the name and the
    # options of a `bind` line for its handshakes, and the resources of that line by its snippet.
    stream_target: str = ""
    terminator: tuple[str, str] | None = None
    resources: dict[str, set[Resource]] = field(default_factory=dict)

    def mark_of(self, source: str) -> str:
        """Returns the start of the field TEXT in the targets of a source."""
        return PRIVATE_MARK if source in self.private_sources else ""


class _Rule(NamedTuple):
    """A compiled routing rule."""

    # The ends of its map entries: "PATH?" for an exact path, "PATH" for a text prefix, and both "PATH/" and
    # "PATH?" for a prefix of whole segments. A pattern has _ALL_PATHS, and leaves the matching to its ACLs.
    path_keys: tuple[str, ...]
    # Whether the path keys alone do not decide a match, so that the rule needs a chain.
    is_conditional: bool
    # The lines that define its ACLs, by their names. A name with "!" before it is negated.
    acls: dict[str, str]
    target: str
    is_pattern: bool = False
    # Whether it returns 500 in place of an unservable rule, and matches more requests than that rule would.
    is_widened: bool = False


def level_mark(front: str, level: int) -> str:
    """Returns the part of a map entry between the host name and the path. A host name has no colon."""
    return f":{front}.{level}"


def name_at_level(name: str, level: int) -> tuple[str, str]:
    """Returns the sample expression for the part of a host name that is looked up at a level.

    `name` is the expression for the whole name. The second result is a further condition for the look-up.
    """
    if level == EXACT:
        return name, ""
    if level == ONE_LABEL:
        return f"{name},field(2,.,0)", ""
    if level == ALL_NAMES:
        return "str()", ""
    labels = ALL_NAMES - level
    return f"{name},field(-1,.,{labels})", f" {{ {name},field({labels + 1},.) -m len 1: }}"


def plan_host(
    host: routes.Host,
    front: routes.Front,
    rejected: Mapping[str, str],
    private_sources: frozenset[str] = frozenset(),
) -> HostPlan:
    """Compiles a host. `rejected` has HAProxy's reason for each snippet that it has rejected."""
    plan = HostPlan(private_sources)
    if not HOST_NAME_PATTERN.fullmatch(host.name):
        plan.refused = {rule.source: f"{quote_for_message(host.name)} is no host name" for rule in host.rules}
        return plan
    expanded = [each for rule in host.rules for each in expand_rule(rule)]
    if host.scripts:
        from orchestra_agent.features.ingress.haproxy.scripts.host_scripts import inherit_scripts

        expanded = inherit_scripts(expanded, host.scripts)
    rules = [_compile_or_refuse(rule, host, front, rejected, plan) for rule in expanded]
    if any(each.is_widened for each in rules):
        # One namespace's mistake must not take over another's traffic. For example, the invalid pattern `/(`
        # is widened to all paths, so no request would reach another Kubernetes namespace's later rule for
        # `/`. `serving_order` moves a widened rule behind the rules that it would hide in this way.
        outlines = [_outline(original, compiled) for original, compiled in zip(expanded, rules, strict=True)]
        order = serving_order(outlines)
        rules = [rules[index] for index in order]
        expanded = [expanded[index] for index in order]
    script_lines: list[Line] = []
    if host.scripts:
        script_lines, rules = _with_scripts(
            host, list(zip(expanded, rules, strict=True)), front, rejected, plan
        )
    if host.ends_search:
        # A Gateway has a listener for this host name. A request that matches none of its rules then gets 404,
        # instead of being matched against the rules of a wildcard host.
        rules.append(_Rule(_ALL_PATHS, is_conditional=False, acls={}, target=backends.NOT_FOUND.key))

    frontend = front_id(front.name)
    level = level_of(host)
    start = host.name.removeprefix("*.") + level_mark(frontend, level)
    direct, chained = _resolve_targets(rules)
    chain = f"/c{level}.{digest([list(rule.acls) for rule in chained], *script_lines)}"
    own_chain = f"{chain}:{digest(start)}"
    lines = []
    if any(rule.is_pattern for rule in chained):
        lines.append(
            error_response_rule(414, "the path is too long for this host's patterns")
            + f" if {{ var(txn.to) -m beg {chain} }} {{ var(txn.path),length gt {_MATCHED_BYTES_MAX} }}"
        )
    if script_lines:
        # A script also tests the rules that no request reaches, and that the chain therefore lacks.
        plan.steps.update((frontend, DEFINITIONS, acl) for rule in rules for acl in rule.acls.values())
        for line in script_lines:
            lines += line.texts(f"{{ var(txn.to) -m beg {chain} }}")
    for number, chained_rule in enumerate(chained):
        plan.entries[f"{own_chain}:{number}."] = chained_rule.target
        plan.steps.update((frontend, DEFINITIONS, acl) for acl in chained_rule.acls.values())
        lines.append(
            f"http-request set-var(txn.to) var(txn.to),concat(:{number}.),map_beg(routes.map)"
            f" if {' '.join(['{ var(txn.to) -m beg', chain, '}', *chained_rule.acls])}"
        )
    plan.steps.add((frontend, level, section(lines)))
    for key, target in direct.items():
        plan.entries[start + key] = target or own_chain
    plan.labels = labels_in(plan.entries.values())
    return plan


def _with_scripts(
    host: routes.Host,
    rules: list[tuple[routes.Rule, _Rule]],
    front: routes.Front,
    rejected: Mapping[str, str],
    plan: HostPlan,
) -> tuple[list[Line], list[_Rule]]:
    """Returns the lines of a host's scripts, and its rules together with those of the scripts' responses.

    The first of these rules is conditional, so every request for the host goes through its chain.
    """
    from orchestra_agent.features.ingress.haproxy.scripts import host_scripts

    matched = [host_scripts.MatchedRule(original, tuple(rule.acls)) for original, rule in rules]
    scripts = host_scripts.compile_scripts(host.scripts, matched, rejected)
    plan.snippets |= scripts.snippets
    plan.refused |= scripts.refused

    def rule_for(test: str, target: str) -> _Rule:
        return _Rule(_ALL_PATHS, is_conditional=True, acls=dict([_acl(test)]), target=target)

    # A script's responses are logged like the other requests of its Ingress.
    switches = {rule.source: rule.access_log for rule in host.rules if rule.HasField("access_log")}
    for response in scripts.exits:
        if response.source in switches:
            response.access_log = switches[response.source]
    exits = [
        rule_for(
            f"var({host_scripts.EXIT}) -m int {number}",
            _compile_or_refuse(rule, host, front, rejected, plan).target,
        )
        for number, rule in enumerate(scripts.exits, 1)
    ]
    own_rules = [rule for _, rule in rules]
    if not scripts.lines:
        return [], own_rules
    # A less specific host's rule would match the rewritten path, but would forward the original one.
    unmatched = rule_for(host_scripts.IS_REWRITTEN, backends.NOT_FOUND.key)
    into_chain = rule_for("always_false", backends.NOT_FOUND.key)
    return scripts.lines, [*(exits or [into_chain]), *own_rules, unmatched]


def _compile_or_refuse(
    rule: routes.Rule, host: routes.Host, front: routes.Front, rejected: Mapping[str, str], plan: HostPlan
) -> _Rule:
    try:
        if rule.access.HasField("sign_in") and not host.name:
            # The masters would redirect a browser to whichever host a client has named.
            raise UnservableRule("a rule that requires sign-in needs a host name")
        return _compile(with_host_settings(rule, host, front), front, rejected, plan)
    except UnservableRule as why:
        plan.refused.setdefault(rule.source, str(why))
        return _error_rule(rule, rejected, plan)


def level_of(host: routes.Host) -> int:
    """Returns the level at which a host is looked up."""
    if not host.name.startswith("*."):
        return EXACT if host.name else ALL_NAMES
    return ONE_LABEL if host.one_label else ALL_NAMES - host.name.count(".")


def _resolve_targets(rules: list[_Rule]) -> tuple[dict[str, str], list[_Rule]]:
    """Returns the target of each path key ("" for the chain), and the rules that the chain needs."""
    # For each path key, the index of its first rule, and of its first rule without conditions.
    first: dict[str, int] = {}
    first_unconditional: dict[str, int] = {}
    for number, rule in enumerate(rules):
        for key in rule.path_keys:
            first.setdefault(key, number)
            if not rule.is_conditional:
                first_unconditional.setdefault(key, number)
    direct: dict[str, str] = {}
    # By path key: the index after which rules with that key can never apply, and are left out of the chain.
    # They cannot apply because each request that they match has already matched a rule without conditions.
    last_needed: dict[str, int] = {}
    # The current key and the keys that are prefixes of it, whose rules match all of its paths too.
    covering: list[str] = []
    for key in sorted(first):
        while covering and not key.startswith(covering[-1]):
            covering.pop()
        covering.append(key)
        best = rules[min(first[each] for each in covering)]
        direct[key] = "" if best.is_conditional else best.target
        if best.is_conditional:
            last = min(first_unconditional.get(each, len(rules)) for each in covering)
            for each in covering:
                last_needed[each] = max(last_needed.get(each, 0), last)
    return direct, [
        rule
        for number, rule in enumerate(rules)
        if any(number <= last_needed.get(key, -1) for key in rule.path_keys)
    ]


def _path_keys(match: routes.Match) -> tuple[str, ...]:
    """Returns `_Rule.path_keys` for a rule's path. Raises: UnservableRule."""
    if match.type == routes.Match.PATTERN:
        return _ALL_PATHS
    path = normalized_path(match)
    if match.type == routes.Match.EXACT:
        return (f"{path}?",)
    if not path:
        return _ALL_PATHS
    return (path,) if match.is_text else (f"{path}/", f"{path}?")


def _acl(test: str) -> tuple[str, str]:
    """Returns the name of an ACL, and the line that defines it."""
    name = f"a{digest(test)}"
    return name, section([f"acl {name} {test}"])


def _error_rule(rule: routes.Rule, rejected: Mapping[str, str], plan: HostPlan) -> _Rule:
    """Returns a rule that responds with 500 in place of an unservable rule, and adds its backend to the plan.

    Otherwise the requests would go to the next rule, which may lead to another application, or to the same
    application without the headers that protect it.
    """
    tests = widened_tests(rule, is_rejected=lambda test: _acl(test)[1] in rejected)
    try:
        is_widened = tests != path_tests(rule.path) + other_tests(rule)
    except UnservableRule:
        is_widened = True
    acls = dict(map(_acl, tests))
    backend = backends.unservable_backend(rule)
    plan.snippets.update(acls.values())
    plan.backends[backend.key] = backend
    is_pattern = rule.path.type == routes.Match.PATTERN
    # The rule's path is checked by its ACLs, and its path key is "/". So the rule is a candidate for every
    # request, and the map cannot send a request straight to a later rule.
    target = labeled_target(backend.key, rule, text=plan.mark_of(rule.source))
    return _Rule(_ALL_PATHS, bool(acls), acls, target, is_pattern, is_widened)


def _outline(original: routes.Rule, compiled: _Rule) -> RuleOutline:
    """Returns what `serving_order` needs: the rule's KIND/NAMESPACE/NAME and its path's literal prefix."""
    if compiled.is_widened:
        return RuleOutline(original.source, widened_prefix(original.path), is_widened=True)
    path = original.path.value
    return RuleOutline(original.source, literal_start(path) if compiled.is_pattern else path)


def _compile(rule: routes.Rule, front: routes.Front, rejected: Mapping[str, str], plan: HostPlan) -> _Rule:
    """Compiles a rule, and adds its backends to the plan. Raises: UnservableRule, before adding anything."""
    others = other_tests(rule)
    is_pattern = rule.path.type == routes.Match.PATTERN
    acls = dict(map(_acl, path_tests(rule.path) + others))
    if is_pattern and (rule.HasField("protection") or rule.HasField("access")):
        # A path that is built to exceed PCRE's limits must not slip through to a rule without access control.
        name, definition = _acl(mismatch_test(rule.path))
        acls = {f"!{name}": definition} | dict(map(_acl, others))
    path_keys = _path_keys(rule.path)

    text = ""
    weights = dict[BackendSpec, int]()
    if rule.HasField("redirect"):
        weights[backends.redirect_backend(rule, front)] = 1
    elif rule.HasField("answer"):
        backend, text = backends.fixed_response_backend(rule, front)
        weights[backend] = 1
    elif not rule.backends:
        # The rule has no valid Service, so this backend responds with 500, or with UNAVAILABLE for gRPC.
        weights[backends.invalid_backend(rule)] = 1
    else:
        for reference in rule.backends:
            backend = backends.forwarding_backend(rule, reference, front)
            weights[backend] = weights.get(backend, 0) + max(reference.weight, 1)

    is_conditional = is_pattern or bool(others)
    needed = [each for backend in weights for each in backend.with_auxiliaries()]
    snippets = {backend.rules for backend in needed}
    if is_conditional:
        snippets.update(acls.values())
    rejected_snippets = snippets & rejected.keys()
    if rejected_snippets:
        raise UnservableRule(f"HAProxy rejects a rule: {rejected[min(rejected_snippets)]}")
    plan.snippets |= snippets
    plan.backends |= {backend.key: backend for backend in needed}
    text = plan.mark_of(rule.source) + text
    shares = {labeled_target(each.key, rule, each.service, text): weight for each, weight in weights.items()}
    return _Rule(path_keys, is_conditional, acls, weighted_target(shares, plan.entries), is_pattern)


def weighted_target(weights: Mapping[str, int], entries: dict[str, str]) -> str:
    """Returns the target for a rule's backends: the only one, or a weighted choice, whose entries it adds.

    `weights` is keyed by the target of each backend. Each gets a range of the random numbers in proportion to
    its weight. A range is written as few decimal prefixes: the entry "12" covers 12000 to 12999.
    """
    shares = list(weights.items())
    if len(shares) == 1:
        return shares[0][0]
    target = f"/w{digest(shares)}"
    total = sum(weights.values())
    cumulative_weight = 0
    low = WEIGHT_RANGE
    for count, (key, weight) in enumerate(shares, 1):
        cumulative_weight += weight
        # Each backend gets one number at least.
        high = WEIGHT_RANGE + count + max(WEIGHT_RANGE - len(shares), 0) * cumulative_weight // total
        while low < high:
            block = next(size for size in (1000, 100, 10, 1) if low % size == 0 and low + size <= high)
            entries[f"{target}:{low // block}"] = key
            low += block
    return target
