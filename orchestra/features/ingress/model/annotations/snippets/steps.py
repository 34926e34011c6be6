"""Translates nginx's directives that run in order: `if`, `set`, `rewrite` and `return`.

The functions raise `SnippetError`.

Source: nginx's documentation of ngx_http_rewrite_module.
"""

import re
from typing import Final
from urllib.parse import quote

from orchestra.features.ingress.model.annotations.snippets.scope import Scope
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive
from orchestra.features.ingress.model.route_scripts import (
    GROUP_PREFIX,
    MORE_ARGS,
    QUERY_GROUP_PREFIX,
    REDIRECT_STATUSES,
)
from orchestra.pb import routes_v1_pb2 as routes

# `rewrite` and `return` redirect to a text that begins like this, even without a flag or a status.
_ABSOLUTE_URL: Final = ("http://", "https://", "$scheme")
_REDIRECT_FLAGS: Final = {"redirect": 302, "permanent": 301}
# With this status, nginx closes the connection and sends nothing.
_CLOSE_STATUS: Final = 444
_PATTERN_OPERATORS: Final = ("~", "~*", "!~", "!~*")
_CONDITION_USAGE: Final = (
    "The condition has to be `($variable)`, or a variable, one of = != ~ ~* !~ !~*, and a value"
)


def translate_condition(directive: Directive, scope: Scope) -> routes.Step.Branch:
    """Returns the branch of an `if`, without the steps of its block."""
    words = list(directive.arguments)
    if not words or not words[0].startswith("(") or not words[-1].endswith(")"):
        raise directive.error(_CONDITION_USAGE)
    # A parenthesis is either a word of its own, or a part of the first or the last word.
    words[:1] = [words[0][1:]] if words[0] != "(" else []
    if words:
        words[-1:] = [words[-1][:-1]] if words[-1] != ")" else []
    if words and re.fullmatch("!?-[fdex]", words[0]):
        raise directive.error("The proxy has no files to test. Let the application decide")
    if len(words) not in (1, 3) or not re.fullmatch(r"\$\w+", words[0], re.ASCII):
        raise directive.error(_CONDITION_USAGE)
    subject = scope.template(directive, words[0])
    if len(words) == 1:
        # A variable is false if it is empty or "0".
        return routes.Step.Branch(condition=routes.Condition(subject=subject, pattern=r"^0?\z", negated=True))
    operator, value = words[1:]
    if operator in _PATTERN_OPERATORS:
        pattern = scope.pattern(directive, value, ignores_case=operator.endswith("*"))
        branch = scope.match(directive, subject, pattern)
    elif operator in ("=", "!="):
        condition = routes.Condition(subject=subject, equals=scope.template(directive, value))
        branch = routes.Step.Branch(condition=condition)
    else:
        raise directive.error(_CONDITION_USAGE)
    branch.condition.negated = operator.startswith("!")
    if branch.condition.negated and branch.steps:
        raise directive.error(f"A named group cannot be used with {operator}. Use `(?:...)` instead")
    return branch


def translate_set(directive: Directive, scope: Scope) -> routes.Step:
    """Translates `set $variable value`."""
    directive.expect_arguments(2, 2, "$VARIABLE VALUE")
    variable = scope.assignable(directive, directive.arguments[0])
    return _assignment(variable, scope.template(directive, directive.arguments[1]))


def translate_return(directive: Directive, scope: Scope, content_type: str) -> routes.Step:
    """Translates `return`. `content_type` is that of a text in the response."""
    directive.expect_arguments(1, 2, "STATUS [TEXT or URL]")
    words = list(directive.arguments)
    if len(words) == 1 and words[0].startswith(_ABSOLUTE_URL):
        words.insert(0, "302")
    if not re.fullmatch("[2-5][0-9][0-9]", words[0]):
        raise directive.error("The status has to be a number from 200 to 599")
    status = int(words[0])
    text = "".join(words[1:])
    if status in REDIRECT_STATUSES:
        if not text:
            raise directive.error("A redirect needs a URL")
        response = routes.Step.Response(status=status, text=scope.single_line_template(directive, text))
    elif status == _CLOSE_STATUS:
        response = routes.Step.Response()
    else:
        response = routes.Step.Response(
            status=status, text=scope.template(directive, text), content_type=content_type
        )
    return routes.Step(response=response)


def translate_rewrite(directive: Directive, scope: Scope, *, is_in_location: bool) -> routes.Step:
    """Translates `rewrite`. Outside a location, it runs before the request is matched against the paths."""
    directive.expect_arguments(2, 3, "PATTERN REPLACEMENT [FLAG]")
    pattern, replacement = directive.arguments[:2]
    flag = "".join(directive.arguments[2:])
    if flag not in ("", "last", "break", *_REDIRECT_FLAGS) or not replacement:
        raise directive.error(
            "It needs a replacement, and its flag has to be last, break, redirect or permanent"
        )
    branch = scope.match(directive, "${uri}", scope.pattern(directive, pattern, ignores_case=False))
    # The request's query is appended to the new one, unless the replacement ends with a question mark.
    keeps_query = not replacement.endswith("?")
    path, has_query, query = replacement.removesuffix("?").partition("?")
    query_template = _with_escaped_groups(scope.single_line_template(directive, query))
    if flag in _REDIRECT_FLAGS or replacement.startswith(_ABSOLUTE_URL):
        location = scope.single_line_template(directive, path) + has_query + query_template
        if keeps_query:
            location += f"${{{MORE_ARGS}}}" if has_query else "${is_args}${args}"
        branch.steps.add(response=routes.Step.Response(status=_REDIRECT_FLAGS.get(flag, 302), text=location))
        return routes.Step(branch=branch)
    if is_in_location and flag != "break":
        raise directive.error(
            "Inside a location, the proxy cannot match a rewritten path against the paths again. Use the "
            "flag `break` to keep the backend, or move the line to the top level of a server-snippet"
        )
    # The query comes first, because its template may use the old $uri.
    if has_query:
        old_query = f"${{{MORE_ARGS}}}" if keeps_query else ""
        branch.steps.append(_assignment("args", query_template + old_query))
    elif not keeps_query:
        branch.steps.append(_assignment("args", ""))
    # nginx's replacement is a decoded path, but the variable `uri` is encoded.
    encoded_path = quote(path, safe="/${}", errors="replace")
    branch.steps.append(_assignment("uri", scope.template(directive, encoded_path)))
    if flag:
        branch.steps.add(stop=True)
    return routes.Step(branch=branch)


def _with_escaped_groups(template: str) -> str:
    """Returns a template for a query, in which each group of the path stays one parameter's value."""
    # Matching `$$` too keeps a literal dollar sign from being taken for the beginning of a variable.
    group = re.compile(rf"(\$\$)|\$\{{{GROUP_PREFIX}")
    return group.sub(lambda found: found[1] or f"${{{QUERY_GROUP_PREFIX}", template)


def _assignment(variable: str, template: str) -> routes.Step:
    return routes.Step(assignment=routes.Step.Assignment(variable=variable, value=template))
