"""Compiles a routing rule's script into directives of its HAProxy backend: its steps and its header edits.

The script also has the edits that the rule inherits from its host.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.features.ingress.model.route_scripts import (
    FORWARDING_HEADERS,
    HEADER_VALUE,
    INTERNAL_HEADER_PREFIX,
)
from orchestra.features.ingress.model.route_templates import BACKEND_VARIABLES, template_parts
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import namespace_of
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    changeable_header,
    checked_header_text,
    escape_word,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.scripts.steps import (
    SUBJECT,
    VARIANT,
    Guard,
    StepCompiler,
    changes_target,
    is_set,
)
from orchestra_agent.features.ingress.haproxy.scripts.values import (
    EDITED_HEADER,
    TARGET,
    Variables,
    set_variable,
)
from orchestra_agent.features.ingress.haproxy.spec import Line

# Set if the enabled variant has edits of the operation ADD, which then replace those without a variant.
_VARIANT_ADDS: Final = "txn.s_variant_adds"
_MEDIA_TYPE: Final = re.compile(r"[-+.\w]+/[-+.\w]+", re.ASCII)
# A line of HAProxy's configuration has at most 64 words.
_FILTER_VALUES_MAX: Final = 32


def add_script(builder: BackendBuilder) -> None:
    """Adds the directives for the rule's script. Raises: UnservableRule."""
    rule = builder.rule
    script = rule.script
    constants = dict.fromkeys(BACKEND_VARIABLES, "")
    if builder.backend is not None:
        constants = {"service_name": builder.backend.service, "service_port": str(builder.backend.port)}
    variables = Variables(namespace_of(rule.source), constants)
    for edit in (*script.input_headers, *script.request_headers):
        if _may_change(edit, INTERNAL_HEADER_PREFIX) or edit.name.lower().startswith(INTERNAL_HEADER_PREFIX):
            raise UnservableRule(f"a script cannot change the header {quote_for_message(edit.name)}")
    compiler = StepCompiler("rule", variables)
    compiler.add_steps(script.steps)
    builder.add(Phase.SCRIPT, *(line.text() for line in compiler.lines))
    builder.add(Phase.SCRIPT, *_input_lines(script.input_headers, variables))
    late_compiler = StepCompiler("late", variables)
    late_compiler.add_steps(script.late_steps)
    builder.add(Phase.LATE_SCRIPT, *(line.text() for line in late_compiler.lines))
    # The request keeps its path until access has been checked, since an authentication service needs it.
    new_target = Line(f"http-request set-pathq %[var({TARGET})]", (is_set(TARGET),))
    builder.add(Phase.REWRITES, new_target.text())
    builder.add(Phase.HEADERS, *_edit_lines("http-request", script.request_headers, variables))
    if changes_target(script.steps) and (rule.rewrites or rule.filters.HasField("path")):
        # In nginx, `break` also skips the rule's own rewrite. So this undoes that rewrite.
        builder.add(Phase.FORWARDING, new_target.text(is_set(compiler.stopped_flag)))
    # As in nginx, `add_header` comes after the directives that set or remove headers, and the directives in
    # an `if` come after those outside it.
    edits = sorted(
        script.response_headers, key=lambda it: (not it.is_default, it.operation == it.ADD, it.variant)
    )
    builder.add(Phase.HEADERS, *_edit_lines("http-after-response", edits, variables))
    builder.add(Phase.VARIABLES, *(line.text() for line in variables.preparations()))


def _may_change(edit: routes.HeaderEdit, name: str) -> bool:
    """Whether an edit applies to a header, whose name is in lower case."""
    edited = edit.name.lower()
    return name.startswith(edited.removesuffix("*")) if edited.endswith("*") else name == edited


def _input_lines(edits: Sequence[routes.HeaderEdit], variables: Variables) -> Iterator[str]:
    """Yields the rules for the edits that precede access control.

    These are meant for the client's headers. So a removal of `X-Forwarded-*` leaves those of the proxy.
    """
    kept = [name for name in FORWARDING_HEADERS if any(_may_change(edit, name) for edit in edits)]
    for number, name in enumerate(kept):
        yield f"http-request set-var(txn.s_kept{number}) req.fhdr({name})"
    yield from _edit_lines("http-request", sorted(edits, key=lambda it: it.variant), variables)
    for number, name in enumerate(kept):
        yield f"http-request set-header {name} %[var(txn.s_kept{number})]"


def _edit_lines(ruleset: str, edits: Sequence[routes.HeaderEdit], variables: Variables) -> Iterator[str]:
    """Yields the rules for header edits. `ruleset` selects requests or responses."""
    adding_variants = sorted({edit.variant for edit in edits if edit.operation == edit.ADD} - {0})
    for variant in adding_variants:
        yield Line(f"{ruleset} {set_variable(_VARIANT_ADDS, 'int(1)')}", (_is_variant(variant),)).text()
    for edit in edits:
        guard = _edit_guard(edit)
        if edit.required_variable:
            guard += (f"{{ var({variables.storage(edit.required_variable)}) -m len 1: }}",)
        if edit.operation == edit.ADD and adding_variants and not edit.variant:
            guard += (f"!{is_set(_VARIANT_ADDS)}",)
        if edit.operation == edit.HIDE:
            # Unlike `http-after-response`, this sees only the backend's response, and sees it first.
            yield Line(f"http-response del-header {changeable_header(edit.name)}", guard).text()
        else:
            for action, conditions in _edit_actions(edit, variables):
                yield Line(f"{ruleset} {action}", (*guard, *conditions)).text()


def _edit_actions(edit: routes.HeaderEdit, variables: Variables) -> Iterator[tuple[str, Guard]]:
    """Yields the actions that set or add a header, each with any conditions of its own."""
    if not edit.value:
        if edit.operation == edit.SET:
            yield _removal(edit.name), ()
        return
    name = changeable_header(edit.name)
    parts = list(template_parts(checked_header_text(edit.value)))
    if any(part.variable == HEADER_VALUE for part in parts):
        if not re.fullmatch(r"[-\w]+", edit.name, re.ASCII):
            raise UnservableRule(f"a script cannot read the header {quote_for_message(edit.name)}")
        yield f"unset-var({EDITED_HEADER})", ()
        yield set_variable(EDITED_HEADER, f"req.fhdr({edit.name})"), ()
    value = variables.compile(edit.value)
    yield from ((action, ()) for action in value.actions)
    writing = f"{'set' if edit.operation == edit.SET else 'add'}-header {name} {value.word}"
    if any(part.text for part in parts):
        yield writing, ()
        return
    # The value consists of variables, and may turn out to be empty.
    yield set_variable(SUBJECT, value.sample), ()
    yield writing, (f"{{ var({SUBJECT}) -m len 1: }}",)
    if edit.operation == edit.SET:
        yield f"del-header {name}", (f"{{ var({SUBJECT}) -m len 0 }}",)


def _removal(name: str) -> str:
    """Returns the action that removes a header, or all headers that begin like a name with a final `*`."""
    prefix = name.removesuffix("*")
    if prefix == name:
        return f"del-header {changeable_header(name)}"
    if any(framing.startswith(prefix.lower()) for framing in ("content-length", "transfer-encoding")):
        raise UnservableRule(f"the headers {quote_for_message(name)} cannot be removed")
    return f"del-header {changeable_header(prefix.lower())} -m beg"


def _edit_guard(edit: routes.HeaderEdit) -> Guard:
    if len(edit.statuses) + len(edit.media_types) > _FILTER_VALUES_MAX:
        raise UnservableRule(f"a header edit may have {_FILTER_VALUES_MAX} statuses and media types")
    if not all(_MEDIA_TYPE.fullmatch(each) for each in edit.media_types):
        raise UnservableRule(
            f"the edit of the header {quote_for_message(edit.name)} has an invalid media type"
        )
    guard = []
    if edit.variant:
        guard.append(_is_variant(edit.variant))
    if edit.statuses:
        guard.append(f"{{ status {' '.join(map(str, edit.statuses))} }}")
    if edit.media_types:
        media_type = escape_word("res.fhdr(content-type),word(1,'; ')")
        guard.append(f"{{ {media_type} -i -m str -- {' '.join(edit.media_types)} }}")
    return tuple(guard)


def _is_variant(variant: int) -> str:
    return f"{{ var({VARIANT}) -m int {variant} }}"
