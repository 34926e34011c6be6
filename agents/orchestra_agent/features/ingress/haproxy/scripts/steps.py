"""Compiles the steps of a script into `http-request` rules of HAProxy.

A "guard" is a tuple of HAProxy conditions, all of which must hold for a rule to run. A "flag" is a variable
that is either set or not.
"""

from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final

from orchestra.features.ingress.model.route_scripts import GROUP_PREFIX, REDIRECT_STATUSES, all_steps
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    anchored_pattern,
    checked_header_text,
    escape_word,
)
from orchestra_agent.features.ingress.haproxy.paths import DOT_SEGMENT, regsub
from orchestra_agent.features.ingress.haproxy.scripts.values import (
    ARGS,
    ENCODE_PATH,
    TARGET,
    URI,
    Variables,
    set_variable,
)
from orchestra_agent.features.ingress.haproxy.spec import Line, error_response_rule

Guard = tuple[str, ...]

# The number of the variant that the steps have enabled (see `HeaderEdit.variant`).
VARIANT: Final = "txn.s_variant"
# Has the text that a condition is testing.
SUBJECT: Final = "txn.s_subject"
_STEPS_MAX: Final = 2000
_GUARD_LENGTH_MAX: Final = 10
# How often one script may run a user's pattern. A run can take a millisecond, and HAProxy's process aborts
# when one request blocks it for two seconds. A host's script joins the snippets of any number of Ingresses.
_PATTERN_RUNS_MAX: Final = 400
# The time of a match can grow with the square of the subject's length. nginx has this limit for a header too.
_SUBJECT_BYTES_MAX: Final = 8192
_PATH_BYTES_MAX: Final = 4096
_WITHOUT_BODY: Final = (204, 205, 304)


def is_set(flag: str) -> str:
    """Returns the condition that a variable is set. With `!` before it, it is the opposite."""
    return f"{{ var({flag}) -m found }}"


def changes_target(steps: Sequence[routes.Step]) -> bool:
    """Whether any of the steps sets the path or the query."""
    return any(step.assignment.variable in ("uri", "args") for step in all_steps(steps))


class StepCompiler:
    """Collects the rules of one script in `lines`. Its methods raise UnservableRule.

    name: makes the script's flags differ from those of other scripts. It is alphanumeric.
    divert: if it is set, no response is sent. It returns an action in its place.
    """

    def __init__(
        self, name: str, variables: Variables, divert: Callable[[routes.Step.Response], str] | None = None
    ) -> None:
        self.lines: list[Line] = []
        # Set if a step has skipped the remaining ones, and if a step has changed the path or the query.
        self.stopped_flag = f"txn.s{name}_stopped"
        self.changed_flag = f"txn.s{name}_changed"
        self._name = name
        self._variables = variables
        self._divert = divert
        self._flags = 0
        self._pattern_runs = 0
        self._may_have_stopped = False

    def add(self, guard: Guard, *actions: str) -> None:
        """Appends a rule for each action."""
        self.lines += (Line(f"http-request {action}", guard) for action in actions)

    def _add_error(self, guard: Guard, status: int, why: str) -> None:
        self.lines.append(Line(error_response_rule(status, why), guard))

    def add_steps(self, steps: Sequence[routes.Step]) -> None:
        """Appends the rules for all steps of the script. If they change the request, they set TARGET."""
        if sum(1 for _ in all_steps(steps)) > _STEPS_MAX:
            raise UnservableRule(f"a script may have at most {_STEPS_MAX} steps")
        self._add_steps(steps, guard=())
        if changes_target(steps):
            changed = (is_set(self.changed_flag),)
            too_long = f"{{ var({URI}),length gt {_PATH_BYTES_MAX} }}"
            self._add_error((*changed, too_long), 414, "the rewritten path is too long")
            # The backend would resolve `..`, and so get a path that no rule has checked.
            self.add((*changed, f"{{ var({URI}) -m reg {DOT_SEGMENT} }}"), "deny deny_status 400")
            self._store(TARGET, "${uri}${is_args}${args}", changed)

    def _add_steps(self, steps: Sequence[routes.Step], guard: Guard) -> None:
        if len(guard) > _GUARD_LENGTH_MAX:
            raise UnservableRule("the conditions of a script are nested too deeply")
        for step in steps:
            running = (*guard, f"!{is_set(self.stopped_flag)}") if self._may_have_stopped else guard
            action = step.WhichOneof("action")
            if action == "assignment":
                self._add_assignment(step.assignment, running)
            elif action == "branch":
                holds = self.add_condition(step.branch.condition, running)
                self._add_steps(step.branch.steps, (*running, holds))
            elif action == "response" and self._divert is None:
                self._add_response(step.response, running)
            elif action == "response" and self._divert is not None:
                self.add(running, self._divert(step.response))
                self._add_stop(running)
            elif action == "stop":
                self._add_stop(running)
            elif action == "variant":
                self.add(running, set_variable(VARIANT, f"int({step.variant})"))
            else:
                raise UnservableRule("a script has a step that this node does not know: upgrade the node")

    def _add_stop(self, guard: Guard) -> None:
        self._may_have_stopped = True
        self.add(guard, set_variable(self.stopped_flag, "int(1)"))

    def _store(self, variable: str, template: str, guard: Guard, *converters: str) -> None:
        value = self._variables.compile(template)
        self.add(guard, *value.actions, set_variable(variable, ",".join((value.sample, *converters))))

    def _add_assignment(self, assignment: routes.Step.Assignment, guard: Guard) -> None:
        variable = self._variables.storage(assignment.variable)
        # The value may come from a header, so it can have any characters.
        converters = []
        if variable == URI:
            converters += [regsub("%(?![0-9a-f]{2})|%(?=00)", "%25", "gi"), regsub("[?]", "%3F", "g")]
            converters += ["url_dec", ENCODE_PATH, regsub("^/*", "/")]
        elif variable == ARGS:
            converters += [regsub(r"\s", "%20", "g"), regsub("#", "%23", "g")]
        self._store(variable, assignment.value, guard, *converters)
        if converters:
            self.add(guard, set_variable(self.changed_flag, "int(1)"))

    def add_condition(self, condition: routes.Condition, guard: Guard) -> str:
        """Appends the rules that evaluate a condition. Returns the HAProxy condition that has the result."""
        self._flags += 1
        flag = f"txn.s{self._name}_if{self._flags}"
        is_path = condition.subject == "${uri}"
        self._store(SUBJECT, condition.subject, guard, *(["url_dec"] if is_path else []))
        if condition.WhichOneof("test") == "pattern":
            self._add_match(condition, flag, guard, is_path=is_path)
        else:
            self._store("txn.s_other", condition.equals, guard)
            is_equal = f"{{ var({SUBJECT}),strcmp(txn.s_other) eq 0 }}"
            self.add((*guard, is_equal), set_variable(flag, "int(1)"))
        return f"!{is_set(flag)}" if condition.negated else is_set(flag)

    def _add_match(self, condition: routes.Condition, flag: str, guard: Guard, *, is_path: bool) -> None:
        self._pattern_runs += 2 + len(condition.groups)
        if self._pattern_runs > _PATTERN_RUNS_MAX:
            raise UnservableRule("the snippets for one host have too many regular expressions")
        search = rf"(?s:.*?)(?:{condition.pattern}\E)"
        matching = anchored_pattern(f"{search}(?s:.*)")
        not_matching = anchored_pattern(f"(?!{search})(?s:.*)")
        too_long = f"{{ var({SUBJECT}),length gt {_SUBJECT_BYTES_MAX} }}"
        self._add_error((*guard, too_long), 400, "a part of the request is too long for this route")
        self.add((*guard, f"!{_subject_matches(not_matching)}"), set_variable(flag, "int(1)"))
        # HAProxy reports no match if PCRE gives up, which must not let a request pass a rule that denies it.
        # That has happened if neither pattern matches.
        gave_up = (*guard, is_set(flag), f"!{_subject_matches(matching)}")
        self._add_error(gave_up, 500, "a regular expression of this route takes too long")
        for number in condition.groups:
            group = self._variables.storage(f"{GROUP_PREFIX}{number}")
            sample = f"var({SUBJECT})," + regsub(matching, f"\\{number}")
            self.add(guard, f"unset-var({group})")
            self.add(
                (*guard, is_set(flag)), set_variable(group, f"{sample},{ENCODE_PATH}" if is_path else sample)
            )

    def _add_response(self, response: routes.Step.Response, guard: Guard) -> None:
        status = response.status
        if not status:
            self.add(guard, "reject")
        elif not 200 <= status <= 599:
            raise UnservableRule(f"a response cannot have the status {status}")
        elif status in REDIRECT_STATUSES:
            self._store(SUBJECT, checked_header_text(response.text), guard)
            # As in nginx, a path gets the request's origin. So `//other.example` cannot lead to another host.
            origin = self._variables.compile("${scheme}://${best_http_host}")
            is_path = f"{{ var({SUBJECT}) -m beg / }}"
            # HAProxy's action `redirect` would add a Cache-Control header.
            self.add((*guard, is_path), f"return status {status} hdr location {origin.word}%[var({SUBJECT})]")
            self.add(guard, f"return status {status} hdr location %[var({SUBJECT})]")
        elif response.text and status not in _WITHOUT_BODY:
            body = self._variables.compile(response.text)
            content_type = escape_word(checked_header_text(response.content_type) or "text/plain")
            self.add(
                guard,
                *body.actions,
                f"return status {status} content-type {content_type} lf-string {body.word}",
            )
        elif status >= 400:
            phrase = next((each.phrase for each in HTTPStatus if each == status), "Error")
            self._add_error(guard, status, phrase)
        else:
            self.add(guard, f"return status {status}")


def _subject_matches(pattern: str) -> str:
    return f"{{ var({SUBJECT}) -m reg -- {escape_word(pattern)} }}"
