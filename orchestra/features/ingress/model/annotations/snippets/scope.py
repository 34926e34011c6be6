"""`Scope`: the variables that the snippets of one Ingress may use, and the limits that they share.

It converts a text with nginx's `$variables` into a template, and a regular expression into a condition.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.features.ingress.model.annotations.pcre_patterns import check_pcre
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive, all_directives
from orchestra.features.ingress.model.route_scripts import GROUP_PREFIX, OWN_PREFIX
from orchestra.objects.cel.patterns import PatternError
from orchestra.pb import routes_v1_pb2 as routes

PATTERNS_MAX: Final = 32
STEPS_MAX: Final = 200
# Each variable can take a whole buffer of the proxy, for each open request.
_VARIABLES_MAX: Final = 32
_PATTERN_BYTES_MAX: Final = 2048
# In the instructions of the RE2 library. A usual pattern has fifty.
_PATTERN_INSTRUCTIONS_MAX: Final = 10_000
_TEXT_BYTES_MAX: Final = 4000

VARIABLE: Final = re.compile(r"\$(?:\{(\w+)\}|([1-9]|\w+))?", re.ASCII)
# Variables that only snippets use, with their templates.
_TEMPLATES: Final = {
    "content_length": "${http_content_length}",
    "content_type": "${http_content_type}",
    # The proxy has already put the client's address into this header.
    "proxy_add_x_forwarded_for": "${http_x_forwarded_for}",
    "full_x_forwarded_for": "${http_x_forwarded_for}",
}
# Setting one of these changes how nginx or ingress-nginx handles the request.
_CONTROLLER_VARIABLES: Final = re.compile(
    r"proxy_(host|(alternative_)?upstream_name)|limit_rate|auth_.*|target"
)
# An escape, a character class, or an opening parenthesis of a capturing group with the group's name.
_GROUP_OPENING: Final = re.compile(
    r"\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^\]\\])*+\]?|(?P<group>\((?![?*])|\(\?P?[<'](?P<name>\w+)[>'])", re.DOTALL
)


def _limit_instructions(instructions: int) -> None:
    if instructions > _PATTERN_INSTRUCTIONS_MAX:
        raise PatternError("it is too complex")


class Scope:
    """The state that the directives of an Ingress's snippets share.

    `standard_template` converts the variables that every annotation has, and raises ValueError for any other.
    With `checks_patterns`, the syntax of regular expressions is checked.
    """

    def __init__(self, standard_template: Callable[[str], str], *, checks_patterns: bool) -> None:
        self.standard_template = standard_template
        self._checks_patterns = checks_patterns
        # The variables that `set` or a named group defines, in lower case.
        self._own: set[str] = set()
        # The numbers of the groups that any text refers to. Only these are extracted from a match.
        self._groups: set[int] = set()
        self._patterns = 0
        self._steps = 0
        # Whether a pattern precedes the current directive in its block, so that $1 has a meaning.
        self.has_pattern = False

    def declare(self, directives: Sequence[Directive]) -> None:
        """Finds a snippet's variables before it is translated, since nginx allows a use before the `set`."""
        for directive in all_directives(directives):
            if directive.name == "set" and directive.arguments:
                name = directive.arguments[0].removeprefix("$").lower()
                if re.fullmatch(r"[a-z_]\w{0,63}", name, re.ASCII) and not self._is_built_in(name):
                    self._define(directive, name)
            for argument in directive.arguments:
                self._groups.update(int(digit) for digit in re.findall(r"\$\{?([1-9])", argument))

    def _define(self, directive: Directive, name: str) -> None:
        self._own.add(name)
        if len(self._own) > _VARIABLES_MAX:
            raise directive.error(f"The snippets of an Ingress may define {_VARIABLES_MAX} variables")

    def _is_built_in(self, name: str) -> bool:
        if name in _TEMPLATES or _CONTROLLER_VARIABLES.fullmatch(name):
            return True
        try:
            self.standard_template(f"${name}")
        except ValueError:
            return False
        return True

    def assignable(self, directive: Directive, word: str) -> str:
        """Returns the script's variable for the `$name` that a directive sets. Raises: SnippetError."""
        name = word.removeprefix("$").lower()
        if word == "$args":
            return "args"
        if not word.startswith("$") or name not in self._own:
            raise directive.error(f"{word[:64]!r} cannot be set. Choose a variable name of your own")
        return OWN_PREFIX + name

    def template(self, directive: Directive, text: str) -> str:
        """Converts a text with nginx's variables into a template. Raises: SnippetError."""
        template = VARIABLE.sub(lambda found: self._variable(directive, found[1] or found[2]), text)
        if len(template.encode(errors="replace")) > _TEXT_BYTES_MAX:
            raise directive.error(f"A value may have at most {_TEXT_BYTES_MAX} bytes")
        if "\0" in template:
            raise directive.error("A value may not contain a null character")
        return template

    def single_line_template(self, directive: Directive, text: str) -> str:
        """Like `template`, for a text that may become a part of a header or a URL."""
        if re.search(r"[\x00-\x08\x0a-\x1f\x7f]", text):
            raise directive.error("The value may not contain a line break or a control character")
        return self.template(directive, text)

    def _variable(self, directive: Directive, name: str | None) -> str:
        if name is None:
            return "$$"
        name = name.lower() if not name.startswith("cookie_") else name
        if re.fullmatch("[1-9]", name):
            if not self.has_pattern:
                raise directive.error(
                    f"No regular expression of this snippet defines ${name}. Match the path with "
                    "`if ($uri ~ ...)` first"
                )
            return f"${{{GROUP_PREFIX}{name}}}"
        if name in self._own:
            return f"${{{OWN_PREFIX}{name}}}"
        try:
            return _TEMPLATES.get(name) or self.standard_template(f"${{{name}}}")
        except ValueError:
            raise directive.error(
                f"The proxy has no variable ${name[:64]} here. Define it with `set`, or use another one"
            ) from None

    def pattern(self, directive: Directive, pattern: str, *, ignores_case: bool) -> str:
        """Returns a regular expression in the form that routes have. Raises: SnippetError."""
        self._patterns += 1
        if self._patterns > PATTERNS_MAX:
            raise directive.error(f"The snippets of an Ingress may have {PATTERNS_MAX} regular expressions")
        if len(pattern.encode(errors="replace")) > _PATTERN_BYTES_MAX or "\0" in pattern:
            raise directive.error(
                f"A regular expression may have {_PATTERN_BYTES_MAX} bytes, none of them null"
            )
        try:
            if self._checks_patterns:
                check_pcre(pattern, _limit_instructions)
        except ValueError as error:
            raise directive.error(f"The regular expression is invalid: {error}") from None
        return f"(?i){pattern}" if ignores_case else pattern

    def match(self, directive: Directive, subject: str, pattern: str) -> routes.Step.Branch:
        """Returns a branch for a result of `pattern`, whose first steps store the named groups."""
        self.has_pattern = True
        openings = [found for found in _GROUP_OPENING.finditer(pattern) if found["group"]]
        named = {number: found["name"].lower() for number, found in enumerate(openings, 1) if found["name"]}
        condition = routes.Condition(subject=subject, pattern=pattern, groups=sorted({*self._groups, *named}))
        branch = routes.Step.Branch(condition=condition)
        for number, name in named.items():
            if number > 9 or not re.fullmatch(r"[a-z_]\w{0,63}", name, re.ASCII) or self._is_built_in(name):
                raise directive.error(f"The group {name[:64]!r} needs another name, or is beyond the ninth")
            self._define(directive, name)
            assignment = routes.Step.Assignment(
                variable=OWN_PREFIX + name, value=f"${{{GROUP_PREFIX}{number}}}"
            )
            branch.steps.add(assignment=assignment)
        return branch

    def count_step(self, directive: Directive) -> None:
        """Counts a directive that the proxy evaluates for each request. Raises: SnippetError."""
        self._steps += 1
        if self._steps > STEPS_MAX:
            raise directive.error(
                f"The snippets of an Ingress may have {STEPS_MAX} conditions, rewrites, locations and headers"
            )
