"""Compiles a host's scripts, the translation of ingress-nginx's server-snippet, into rules of the frontend.

`../hosts.py` sends all requests for such a host through its "chain", the rules in the frontend that choose a
backend, and begins the chain with the lines from this module. These do three things:

1. They find the request's "owner": the namespace of the Ingress whose path matches. Only its scripts run.
2. They run the steps. After a rewrite, the chain sees the new path, so the request gets the backend and the
   access control of that path. The request itself is changed later, in the backend (see `rule_scripts.py`).
3. They decide whether one of the script's locations takes the request, with nginx's precedence.

A location, and a response among the steps, is an "exit". It has a backend of its own, like a routing rule,
and a number from 1 on. The variable EXIT has that number, or 0 if the routing rules decide.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.features.ingress.model.path_patterns import literal_start
from orchestra.features.ingress.model.route_scripts import only_redirects_to_https
from orchestra.features.ingress.model.route_templates import BACKEND_VARIABLES, literal_template
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import namespace_of
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_text,
    digest,
    escape_word,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.paths import NORMALIZING_CONVERTERS
from orchestra_agent.features.ingress.haproxy.scripts.steps import Guard, StepCompiler, changes_target, is_set
from orchestra_agent.features.ingress.haproxy.scripts.values import (
    ENCODE_PATH,
    TARGET,
    URI,
    Variables,
    set_variable,
)
from orchestra_agent.features.ingress.haproxy.spec import Line, error_response_rule, section

_Location = routes.HostScript.Location

EXIT: Final = "txn.s_exit"
# The test, in HAProxy's ACL syntax, that a script has changed the path or the query.
IS_REWRITTEN: Final = f"var({TARGET}) -m found"
# The owner of the request, and the owner of its rewritten path.
_OWNER: Final = "txn.s_owner"
_NEW_OWNER: Final = "txn.s_new_owner"
# The exit of the longest matching prefix, which is 0 for a routing rule's, and that prefix's length.
_PREFIX_EXIT: Final = "txn.s_prefix"
_PREFIX_LENGTH: Final = "txn.s_prefix_length"
_UNDECIDED: Final = f"!{is_set(EXIT)}"
_NO_FILES: Final = "404: a location of the Ingress's server-snippet has this path, and has no `return`\n"
_UNSERVABLE: Final = (
    "500: the proxy cannot serve the server-snippet for this host: see `orchestra why HOST`\n"
)


class MatchedRule(NamedTuple):
    """A routing rule, and the names of the frontend's ACLs that together match its requests."""

    rule: routes.Rule
    acls: Guard


@dataclass
class CompiledScripts:
    """The scripts of one host."""

    # The beginning of the chain.
    lines: list[Line] = field(default_factory=list)
    # The rule that responds for each exit, from the exit 1 on.
    exits: list[routes.Rule] = field(default_factory=list)
    # See the fields of the same names in `HostPlan`.
    snippets: set[str] = field(default_factory=set)
    refused: dict[str, str] = field(default_factory=dict)


def inherit_scripts(rules: Sequence[routes.Rule], scripts: Sequence[routes.HostScript]) -> list[routes.Rule]:
    """Returns a host's rules with the header edits and the source rules of their namespace's scripts."""
    merged = _merge_by_namespace(scripts)
    result = []
    for rule in rules:
        script = merged.get(_owner_of(rule.source))
        # After a redirect to HTTPS, the scripts run again.
        result.append(rule if script is None or only_redirects_to_https(rule) else _inherit(rule, script))
    return result


def compile_scripts(
    scripts: Sequence[routes.HostScript], rules: Sequence[MatchedRule], rejected: Mapping[str, str]
) -> CompiledScripts:
    """Compiles a host's scripts.

    `rules` are in the order of their precedence. `rejected` has HAProxy's reasons, as for `plan_host`.
    """
    merged = _merge_by_namespace(scripts)
    compiled = CompiledScripts()
    if not any(script.script.steps or script.locations for script in merged.values()):
        # The backends do everything, so the host needs no chain.
        return compiled
    compiled.lines += _owner_lines(_OWNER, rules, guard=())
    ingress_owners = {*merged, *(_owner_of(each.rule.source) for each in rules)} - {""}
    if len(ingress_owners) == 1:
        # A namespace that has the host to itself also owns the requests that match no path.
        compiled.lines.append(_first_assignment(_OWNER, f"str({_owner_id(*ingress_owners)})", guard=()))
    selections = []
    for namespace, script in merged.items():
        own_rules = [each for each in rules if _owner_of(each.rule.source) == namespace]
        try:
            step_lines, selection = _ScriptCompiler(script, own_rules, compiled).compile(rejected)
        except UnservableRule as why:
            sources = (each.source for each in scripts if namespace_of(each.source) == namespace)
            compiled.refused.update(dict.fromkeys(sources, str(why)))
            failure = routes.Step.Response(status=500, text=literal_template(_UNSERVABLE))
            substitute = routes.HostScript(source=script.source)
            substitute.script.steps.add(response=failure)
            step_lines, selection = _ScriptCompiler(substitute, (), compiled).compile({})
        is_owner = f"{{ var({_OWNER}) -m str {_owner_id(namespace)} }}"
        compiled.lines += (Line(line.directive, (is_owner, *line.guard)) for line in step_lines)
        selections += [Line(line.directive, (is_owner, *line.guard)) for line in selection]
    if any(changes_target(script.script.steps) for script in merged.values()):
        compiled.lines += _rerouting_lines(rules)
    compiled.lines += selections
    return compiled


def _owner_of(source: str) -> str:
    """Returns the namespace of an Ingress, and "" for any other source, to which no script applies."""
    return namespace_of(source) if source.startswith("Ingress/") else ""


def _owner_id(owner: str) -> str:
    return digest(owner)


def _merge_by_namespace(scripts: Sequence[routes.HostScript]) -> dict[str, routes.HostScript]:
    """Joins the scripts of each namespace. One that several Ingresses repeat counts once."""
    merged: dict[str, routes.HostScript] = {}
    seen = set()
    for script in scripts:
        namespace = namespace_of(script.source)
        content = routes.HostScript(script=script.script, sources=script.sources, locations=script.locations)
        identity = namespace, content.SerializeToString()
        if identity not in seen:
            seen.add(identity)
            merged.setdefault(namespace, routes.HostScript(source=script.source)).MergeFrom(content)
    return merged


def _inherit(rule: routes.Rule, host_script: routes.HostScript) -> routes.Rule:
    """Returns a copy of a rule with what nginx's location would inherit from its server."""
    inherited = host_script.script
    result = routes.Rule()
    result.CopyFrom(rule)
    # The rule's own source rules come first, so its allow list replaces the host's. nginx would also drop the
    # host's allow list for a rule that only denies a few addresses, which leaves that path open.
    if host_script.sources and not (rule.access.sources and rule.access.satisfy_any):
        result.access.sources.extend(host_script.sources)
    own_operations = {
        edit.operation
        for edit in rule.script.response_headers
        if not (edit.variant or edit.required_variable)
    }
    script = routes.Script(
        input_headers=inherited.input_headers,
        request_headers=inherited.request_headers,
        response_headers=[
            edit
            for edit in inherited.response_headers
            if edit.operation == edit.SET or edit.operation not in own_operations
        ],
    )
    script.MergeFrom(rule.script)
    # Even an empty script makes the backend apply the rewritten path.
    if script.ByteSize() or changes_target(inherited.steps):
        result.script.CopyFrom(script)
    return result


def _first_assignment(variable: str, sample: str, guard: Guard) -> Line:
    """Returns the rule that sets a variable, unless an earlier rule has set it."""
    return Line(f"http-request {set_variable(variable, sample)}", (*guard, f"!{is_set(variable)}"))


def _owner_lines(variable: str, rules: Sequence[MatchedRule], guard: Guard) -> Iterator[Line]:
    """Yields the rules that store the owner of the first matching routing rule, if there is one."""
    yield Line(f"http-request unset-var({variable})", guard)
    for rule, acls in rules:
        line = _first_assignment(variable, f"str({_owner_id(_owner_of(rule.source))})", guard)
        yield Line(line.directive, (*line.guard, *acls))


def _rerouting_lines(rules: Sequence[MatchedRule]) -> Iterator[Line]:
    """Yields the rules that make the rest of the chain match the rewritten path."""
    rewritten = (f"{{ {IS_REWRITTEN} }}", _UNDECIDED)
    yield Line(f"http-request {set_variable('txn.path', f'var({URI}),{NORMALIZING_CONVERTERS}')}", rewritten)
    yield Line(f"http-request {set_variable(URI, f'var(txn.path),url_dec,{ENCODE_PATH}')}", rewritten)
    # The scripts of the new path's owner have not run, so the request could avoid their restrictions.
    yield from _owner_lines(_NEW_OWNER, rules, rewritten)
    is_foreign = (is_set(_NEW_OWNER), f"!{{ var({_NEW_OWNER}),strcmp({_OWNER}) eq 0 }}")
    refusal = error_response_rule(404, "the path was rewritten to one of another namespace")
    yield Line(refusal, (*rewritten, *is_foreign))


class _ScriptCompiler:
    """Compiles the script of one namespace, and adds its exits and its snippet to `compiled`."""

    def __init__(
        self, script: routes.HostScript, rules: Sequence[MatchedRule], compiled: CompiledScripts
    ) -> None:
        self._script = script
        self._rules = rules
        self._compiled = compiled
        self._variables = Variables(namespace_of(script.source), dict.fromkeys(BACKEND_VARIABLES, ""))
        name = digest(namespace_of(script.source), script.script.SerializeToString(), list(script.locations))
        self._steps = StepCompiler(name[:12], self._variables, divert=self._divert)
        self._exits: list[routes.Rule] = []

    def compile(self, rejected: Mapping[str, str]) -> tuple[list[Line], list[Line]]:
        """Returns the lines that run the steps and choose a location. Raises: UnservableRule."""
        self._steps.add_steps(self._script.script.steps)
        step_count = len(self._steps.lines)
        self._add_selection()
        lines = self._steps.lines
        # HAProxy has to check the script's texts. It does so without the frontend's named ACLs.
        snippet = section([line.text() for line in lines if all(each.endswith("}") for each in line.guard)])
        if snippet in rejected:
            raise UnservableRule(f"HAProxy rejects a server-snippet: {rejected[snippet]}")
        self._compiled.snippets.add(snippet)
        self._compiled.exits += self._exits
        return self._variables.preparations() + lines[:step_count], lines[step_count:]

    def _add_exit(self, script: routes.Script, sources: Sequence[routes.SourceRule]) -> int:
        """Returns the number of a new exit."""
        answer = routes.Answer(status=404, text=_NO_FILES)
        rule = routes.Rule(source=self._script.source, answer=answer, script=script)
        if sources:
            rule.access.sources.extend(sources)
        self._exits.append(_inherit(rule, self._script))
        return len(self._compiled.exits) + len(self._exits)

    def _divert(self, response: routes.Step.Response) -> str:
        """Gives a response an exit, whose backend adds the headers. Returns the action that takes it."""
        number = self._add_exit(routes.Script(steps=[routes.Step(response=response)]), sources=())
        return set_variable(EXIT, f"int({number})")

    def _choose(self, number: int, *conditions: str) -> None:
        self._steps.add((_UNDECIDED, *conditions), set_variable(EXIT, f"int({number})"))

    def _add_selection(self) -> None:
        """Adds nginx's choice: an exact path, a preferred prefix, a pattern, or the longest prefix."""
        locations = [(self._add_exit(it.script, it.sources), it) for it in self._script.locations]
        for number, location in locations:
            if location.type == _Location.EXACT:
                self._choose(number, self._path_test("str", location.path))
        if all(location.type == _Location.EXACT for _, location in locations):
            return
        for rule, acls in self._rules:
            if rule.path.type == routes.Match.EXACT:
                self._choose(0, *acls)
            elif rule.path.type == routes.Match.PREFIX and rule.path.value and not rule.path.is_text:
                # ingress-nginx turns the prefix /a into the locations `= /a` and `/a/`.
                self._choose(0, self._path_test("str", rule.path.value))
        prefixes = [
            each for each in locations if each[1].type in (_Location.PREFIX, _Location.PREFERRED_PREFIX)
        ]
        if prefixes:
            self._add_longest_prefix(prefixes)
        for number, location in prefixes:
            if location.type == _Location.PREFERRED_PREFIX:
                self._choose(number, f"{{ var({_PREFIX_EXIT}) -m int {number} }}")
        for number, location in locations:
            if location.type == _Location.PATTERN:
                condition = routes.Condition(subject="${uri}", pattern=location.path)
                self._choose(number, self._steps.add_condition(condition, (_UNDECIDED,)))
        if prefixes:
            # In nginx, a rule's pattern beats any prefix, which silently disables `location /admin { deny
            # all; }` once an Ingress has rewrite-target. Here it counts as a prefix of its literal beginning.
            for rule, acls in self._rules:
                if rule.path.type == routes.Match.PATTERN:
                    length = len(literal_start(rule.path.value))
                    self._choose(0, f"{{ var({_PREFIX_LENGTH}) -m int le {length} }}", *acls)
            self._steps.add((_UNDECIDED,), set_variable(EXIT, f"var({_PREFIX_EXIT})"))

    def _add_longest_prefix(self, prefixes: Sequence[tuple[int, routes.HostScript.Location]]) -> None:
        # (length, exit, conditions) of each prefix. Of two with the same length, the first wins.
        candidates: list[tuple[int, int, Guard]] = [
            (len(location.path), number, (self._path_test("beg", location.path),))
            for number, location in prefixes
        ]
        for rule, acls in self._rules:
            if rule.path.type == routes.Match.PREFIX:
                candidates.append((len(rule.path.value) + (0 if rule.path.is_text else 1), 0, acls))
        self._steps.add((), f"unset-var({_PREFIX_EXIT})", f"unset-var({_PREFIX_LENGTH})")
        for length, number, conditions in sorted(candidates, key=lambda each: -each[0]):
            self._steps.add(
                (f"!{is_set(_PREFIX_EXIT)}", *conditions),
                set_variable(_PREFIX_LENGTH, f"int({length})"),
                set_variable(_PREFIX_EXIT, f"int({number})"),
            )

    def _path_test(self, method: str, path: str) -> str:
        """Returns the condition that compares the decoded path with a text, by one of HAProxy's methods."""
        if not checked_text(path, "the path").startswith("/"):
            raise UnservableRule(f"the path {quote_for_message(path)} does not begin with a slash")
        return f"{{ var({self._variables.storage('uri')}),url_dec -m {method} -- {escape_word(path)} }}"
