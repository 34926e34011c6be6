"""Compiles a log format with nginx's variables into HAProxy's `log-format`, and the rules that it needs.

HAProxy writes a line when its request has ended, when it has already freed the request's headers. So rules
store each value in a variable beforehand, and escape it as nginx does.
"""

from dataclasses import dataclass, field
from typing import Final

from orchestra.features.ingress.model.annotations import access_logs
from orchestra_agent.features.ingress.haproxy.escaping import escape_format, escape_word
from orchestra_agent.features.ingress.haproxy.paths import regsub
from orchestra_agent.features.ingress.haproxy.policies.basic_auth import HAS_PASSWORD
from orchestra_agent.features.ingress.haproxy.request_log.labels import LABEL
from orchestra_agent.features.ingress.haproxy.templates import ADD_REQUEST_ID

# The limits on escaped values. With them, a client cannot push the end of the default format out of a line.
_LONG_BYTES: Final = 900
_SHORT_BYTES: Final = 300
_ELAPSED_MS: Final = "date(0,ms),sub(txn.log_start)"
# Replaces the values of query parameters whose names suggest a credential.
_HIDE_CREDENTIALS: Final = regsub(
    rf"([?&;](?:code|sig|(?=[-\w.]{{0,40}}(?:{access_logs.CREDENTIAL_NAMES}))[-\w.]{{1,80}})=)[^&]*",
    r"\1hidden",
    "gi",
)
# The variables that consist of others.
_COMPOSED: Final = {
    "request": "$request_method $request_uri $server_protocol",
    "request_id": "$req_id",
    "query_string": "$args",
    "server_name": "$host",
    "the_real_ip": "$remote_addr",
    "proxy_protocol_addr": "$remote_addr",
    "proxy_add_x_forwarded_for": "$http_x_forwarded_for",
    "upstream_response_time": "$request_time",
}
# The variables that HAProxy has a log-format tag for. Its sizes include the headers.
_TAGS: Final = {
    "time_local": "%trl",
    "msec": "%Ts.%ms",
    "status": "%ST",
    "termination_state": "%ts",
    "bytes_sent": "%B",
    "body_bytes_sent": "%B",
    "upstream_response_length": "%B",
    "request_length": "%U",
}
# The sample expressions that still work when the line is written, and that yield no text of the client.
_SAMPLES: Final = {
    "time_iso8601": "date,utime(%Y-%m-%dT%H:%M:%S+00:00)",
    "scheme": "var(txn.scheme)",
    "server_port": "var(txn.public_port)",
    "ssl_protocol": "ssl_fc_protocol",
    "ssl_cipher": "ssl_fc_cipher",
    "namespace": f"{LABEL},field(2,/)",
    "ingress_name": f"{LABEL},field(1,>),field(3,/)",
    "service_name": f"{LABEL},field(2,>),field(2,/)",
    "service_port": f"{LABEL},field(2,>),field(3,/)",
    "proxy_upstream_name": f"{LABEL},field(2,>),regsub(/,-,g)",
    # A server's name is its address and port, a dash and a hash.
    "upstream_addr": "srv_name,field(1,-)",
}
# The client's texts that even the line of a failed request has, if its route is not logged. The requests of
# all routes store these, so they are escaped only when a line is written.
_ESSENTIALS: Final = {"request_method": "method,concat()", "uri": "path"}
_HOST: Final = "var(txn.host),regsub(:[0-9]*$,),lower"
# The client's further texts.
_DETAILS: Final = {"req_id": "req.fhdr(x-request-id)", "best_http_host": "var(txn.public_host)"}


@dataclass
class CompiledFormat:
    """A format in HAProxy's syntax. The lists have no duplicates."""

    # The argument of `log-format`, which still needs `escape_word`.
    text: str = ""
    # The rules for each request, before anything has changed or refused it.
    first_rules: list[str] = field(default_factory=list)
    # The rules for the requests that are logged even if they succeed. The caller adds that condition.
    detail_rules: list[str] = field(default_factory=list)
    response_rules: list[str] = field(default_factory=list)


def compile_format(log_format: str, client: str, *, escapes_json: bool) -> CompiledFormat:
    """Compiles a format. `client` is the sample expression for the client's address."""
    compiler = _Compiler(client, escapes_json)
    compiler.result.text = compiler.compile(log_format[: access_logs.FORMAT_CHARS_MAX])
    return compiler.result


class _Compiler:
    def __init__(self, client: str, escapes_json: bool) -> None:
        self.result = CompiledFormat()
        self._client = client
        self._escapes_json = escapes_json

    def compile(self, log_format: str) -> str:
        pieces = []
        for text, variable in access_logs.format_parts(log_format):
            if variable:
                pieces.append(self._variable(variable))
                continue
            # HAProxy would read a letter or a digit as part of a preceding tag's name.
            separator = "%{-M}[str()]" if pieces and text[0].isalnum() else ""
            pieces.append(separator + escape_format("".join(filter(str.isprintable, text))))
        return "".join(pieces)

    def _variable(self, name: str) -> str:
        """Returns the log-format text for a variable, and adds the rules that it needs."""
        result = self.result
        if name in _COMPOSED:
            return self.compile(_COMPOSED[name])
        if name in _TAGS:
            return _TAGS[name]
        if name in _SAMPLES:
            return self._value(_SAMPLES[name])
        if name in _ESSENTIALS:
            self._stored(result.first_rules, name, _ESSENTIALS[name])
            return self._value(self._escaped(f"var(txn.log_{name})", _LONG_BYTES))
        if name == "req_id":
            # The backend gets the same ID, so that its own log can be matched with this one.
            _add(result.detail_rules, ADD_REQUEST_ID)
        if name in _DETAILS:
            return self._text(result.detail_rules, name, _DETAILS[name], _SHORT_BYTES)
        header = access_logs.logged_header(name)
        if header.endswith(("referer", "-uri", "-url")):
            return self._url(name, f"req.fhdr({header})")
        if header:
            return self._text(result.detail_rules, name, f"req.fhdr({header})", _SHORT_BYTES)
        return self._special_variable(name)

    def _special_variable(self, name: str) -> str:
        result = self.result
        match name:
            case "host":
                return self._value(self._escaped(_HOST, _LONG_BYTES))
            case "remote_addr":
                return self._value(self._client)
            case "server_protocol":
                # HAProxy's parser allows only digits, dots, slashes and some capital letters here.
                return "HTTP/" + self._stored(result.first_rules, name, "req.ver,bytes(0,3)")
            case "request_uri" | "args":
                self._url("query", "pathq," + regsub("^[^?]*", ""))
                if name == "args":
                    return self._value("var(txn.log_query),field(2,?,0)")
                return self._variable("uri") + "%{-M}[var(txn.log_query)]"
            case "request_time":
                self._stored(result.first_rules, "start", "date(0,ms)")
                # Adding 1000 and dropping the first digit pads the milliseconds with zeros.
                return f"%[{_ELAPSED_MS},div(1000)].%[{_ELAPSED_MS},mod(1000),add(1000),concat(),bytes(1)]"
            case "upstream_status":
                _add(result.response_rules, "http-response set-var(txn.log_upstream_status) status")
                return self._value("var(txn.log_upstream_status)")
            case "remote_user":
                # Only a name that the proxy has verified is logged. Clients such as Git send tokens as names.
                self._text(result.detail_rules, "name", "http_auth_user", _SHORT_BYTES)
                verified = f"http-after-response set-var(txn.log_user) var(txn.log_name) if {HAS_PASSWORD}"
                _add(result.response_rules, verified)
                return self._value("var(txn.log_user)")
        # ingress-nginx sets the former to an empty text. nginx prints the others as unset.
        return "" if name in access_logs.EMPTY_VARIABLES or self._escapes_json else "-"

    def _value(self, sample: str) -> str:
        """As in nginx, a missing value is printed as "-", or as nothing in JSON."""
        return f"%{{-M}}[{sample}]" if self._escapes_json else f"%[{sample}]"

    def _stored(self, rules: list[str], name: str, sample: str) -> str:
        _add(rules, f"http-request set-var(txn.log_{name}) {escape_word(sample)}")
        return self._value(f"var(txn.log_{name})")

    def _url(self, name: str, sample: str) -> str:
        """Like `_text`, for a value that may have a query with credentials."""
        sample += f",bytes(0,{_LONG_BYTES}),{_HIDE_CREDENTIALS}"
        return self._text(self.result.detail_rules, name, sample, _LONG_BYTES)

    def _text(self, rules: list[str], name: str, sample: str, bytes_max: int) -> str:
        """Like `_stored`, for a client's text. It is shortened and escaped, but only if it needs that."""
        value = self._stored(rules, name, sample)
        variable = f"var(txn.log_{name})"
        is_harmless = escape_word(rf"^[ !#-\[\]-~]{{0,{bytes_max}}}+\z")
        escaped = escape_word(self._escaped(variable, bytes_max))
        _add(rules, f"http-request set-{variable} {escaped} if !{{ {variable} -m reg {is_harmless} }}")
        return value

    def _escaped(self, sample: str, bytes_max: int) -> str:
        """Returns an expression that shortens and escapes a text."""
        converters = [f"bytes(0,{bytes_max})"]
        # The converter `json` writes \\, \" and \/, and \u00XX for other special bytes. Parsers of nginx's
        # logs would take the quote in \" for the end of the field.
        converters += [
            "json(utf8s)" if self._escapes_json else "json(ascii)",
            regsub(r"\\\\", r"\\u005C", "g"),
            regsub(r"\\\x22", r"\\u0022", "g"),
            regsub(r"\\/", "/", "g"),
        ]
        if not self._escapes_json:
            converters.append(regsub(r"\\u00", r"\\x", "g"))
        # This cuts the text again, but not within an escape sequence.
        converters.append(regsub(rf"^(.{{{bytes_max}}}[^\\]{{0,5}}).*", r"\1"))
        return ",".join((sample, *converters))


def _add(rules: list[str], rule: str) -> None:
    if rule not in rules:
        rules.append(rule)
