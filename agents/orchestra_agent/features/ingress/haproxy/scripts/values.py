"""Compiles the templates of a script into HAProxy's sample expressions and log-format strings.

`orchestra.features.ingress.model.route_scripts` defines the variables. An "action" here is the part of an
HAProxy rule after `http-request` or `http-after-response`, without a condition.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.features.ingress.model.route_scripts import (
    DATE_VARIABLE,
    GROUP_PREFIX,
    HEADER_VALUE,
    MORE_ARGS,
    OWN_VARIABLE,
    QUERY_GROUP_PREFIX,
)
from orchestra.features.ingress.model.route_templates import template_parts
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_text,
    digest,
    escape_format,
    escape_word,
    quote_argument,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.paths import regsub
from orchestra_agent.features.ingress.haproxy.spec import Line
from orchestra_agent.features.ingress.haproxy.templates import compile_template

# HAProxy's variables for the path and the query, as the steps have left them. The path is percent-encoded.
URI: Final = "txn.s_uri"
ARGS: Final = "txn.s_args"
# The new path with its query. It is set only if a step has changed one of them.
TARGET: Final = "txn.s_target"
# Has the value of the variable HEADER_VALUE.
EDITED_HEADER: Final = "txn.s_header"

# The converters that percent-encode a decoded path as nginx does. `url_enc` encodes too much. So the escapes
# that have to stay get their percent sign escaped, and `url_dec` then undoes all others.
ENCODE_PATH: Final = ",".join(
    ("url_enc", regsub("%(?=[01]|2[0235]|3[CEF]|5[CE]|60|7[B-DF]|[89A-F])", "%25", "g"), "url_dec")
)
# The limit on one script's own variables and groups. Each can take a whole buffer, for each open request.
_VARIABLES_MAX: Final = 64
_GROUP: Final = re.compile(f"{GROUP_PREFIX}[1-9]")
_QUERY_GROUP: Final = re.compile(f"{QUERY_GROUP_PREFIX}([1-9])")
_ARGUMENT: Final = re.compile(r"arg_(\w{1,100})", re.ASCII)


class Value(NamedTuple):
    """A compiled template."""

    # The actions that have to run just before the value is used.
    actions: list[str]
    # A sample expression that never fails. It still needs `escape_word`.
    sample: str
    # The same value as an escaped word in log-format syntax.
    word: str


def text_of(variable: str) -> str:
    """Returns the sample expression for one of HAProxy's variables, which is empty if that is not set."""
    return f"str(),concat(,{variable})"


def set_variable(variable: str, sample: str) -> str:
    """Returns the action that stores a sample expression."""
    return f"set-var({variable}) {escape_word(sample)}"


class Variables:
    """Compiles the templates of one script, and collects what has to be stored before the script runs.

    namespace: that of the script's source. Each namespace has its own variables, because one request can pass
        the scripts of a host and of a wildcard host.
    constants: the variables whose values do not depend on the request.
    """

    def __init__(self, namespace: str, constants: Mapping[str, str]) -> None:
        self._prefix = f"txn.s{digest(namespace)[:12]}_"
        self._constants = constants
        # The rules that store values of the unchanged request. The dictionary serves as an ordered set.
        self._preparations: dict[Line, None] = {}
        self._uses_target = False
        self._stored_names: set[str] = set()

    def preparations(self) -> list[Line]:
        """Returns the rules that have to run before the script."""
        rules = list(self._preparations)
        if self._uses_target:
            # After a rewrite by the host's script, both variables already have their values.
            unchanged = (f"!{{ var({TARGET}) -m found }}",)
            rules += [
                Line(f"http-request {set_variable(URI, f'var(txn.path),url_dec,{ENCODE_PATH}')}", unchanged),
                Line(f"http-request {set_variable(ARGS, 'str()')}", unchanged),
                Line(f"http-request {set_variable(ARGS, 'query')}", unchanged),
            ]
        return rules

    def storage(self, name: str) -> str:
        """Returns HAProxy's variable for a variable that a step may set. Raises: UnservableRule."""
        if name in ("uri", "args"):
            self._uses_target = True
            return URI if name == "uri" else ARGS
        if not OWN_VARIABLE.fullmatch(name) and not _GROUP.fullmatch(name):
            raise UnservableRule(f"a script cannot set the variable {quote_for_message(name)}")
        self._stored_names.add(name)
        if len(self._stored_names) > _VARIABLES_MAX:
            raise UnservableRule(f"the snippets for one host have more than {_VARIABLES_MAX} variables")
        return self._prefix + name

    def compile(self, template: str) -> Value:
        """Compiles a template. Raises: UnservableRule."""
        actions: list[str] = []
        converters = ["str()"]
        pieces = []
        for text, name in template_parts(checked_text(template, "the text")):
            if name and name not in self._constants:
                variable = self._variable(name, actions)
                converters.append(f"concat(,{variable})")
                pieces.append(f"%[var({variable})]")
            elif literal := text or self._constants[name]:
                converters.append(f"concat({quote_argument(literal)})")
                pieces.append(escape_format(literal))
        # A word cannot be empty, so an empty template becomes an expression that yields nothing.
        return Value(actions, ",".join(converters), escape_word("".join(pieces) or "%[str()]"))

    def _variable(self, name: str, actions: list[str]) -> str:
        """Returns HAProxy's variable for a template's variable, and appends any action that computes it."""
        if name == HEADER_VALUE:
            return EDITED_HEADER
        if group := _QUERY_GROUP.fullmatch(name):
            return _escape_for_query(self.storage(GROUP_PREFIX + group[1]), actions)
        if name in ("uri", "args") or OWN_VARIABLE.fullmatch(name) or _GROUP.fullmatch(name):
            return self.storage(name)
        if (sample := self._derived_sample(name)) is not None:
            actions.append(set_variable(f"txn.s_{name}", sample))
            return f"txn.s_{name}"
        # This checks the name, and stores the value in txn.v_NAME.
        self._preparations.update(dict.fromkeys(compile_template(f"${{{name}}}", {}).assignments))
        return f"txn.v_{name}"

    def _derived_sample(self, name: str) -> str | None:
        """Returns the sample expression of a variable that depends on the current query or on the time."""
        if date := DATE_VARIABLE.fullmatch(name):
            return f"date({'-' if date[1] == 'minus' else ''}{date[2]}),http_date"
        if argument := _ARGUMENT.fullmatch(name):
            # As in nginx, the name ignores case, the first parameter wins, and the value is not decoded.
            converter = regsub(f"^(?:(?:[^&]*+&)*?{argument[1]}=([^&]*+))?.*", r"\1", "i")
        elif name == "is_args":
            converter = regsub(".+", "?")
        elif name == MORE_ARGS:
            converter = regsub("(.+)", r"&\1")
        else:
            return None
        return f"{text_of(self.storage('args'))},{converter}"


def _escape_for_query(variable: str, actions: list[str]) -> str:
    """Escapes the characters that have a meaning in a query. Returns the variable with the result."""
    escaped = f"{variable}_escaped"
    converters = f"{regsub('&', '%26', 'g')},{regsub('[+]', '%2B', 'g')},{regsub(';', '%3B', 'g')}"
    actions.append(set_variable(escaped, f"{text_of(variable)},{converters}"))
    return escaped
