"""Renders the directives with which an HTTP frontend records each request, and logs some of them.

HAProxy builds one message for each request, and its syslog level decides where the message goes. Every
message goes to the ring buffer. The pod's log gets those of failed requests, which have the level `err`, and
those of routes with an access log, which have the level `notice`.

A frontend has only one format, and each message pays for it. So there are two configurations:

- While no route has an access log, the format is short, and begins with the record.
- Otherwise it is the access log's. The record is then in the message's "structured data", which only the ring
  buffer gets.
"""

import ipaddress
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.features.ingress.model.annotations.access_logs import DEFAULT_FORMAT
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.request_log.formats import compile_format
from orchestra_agent.features.ingress.haproxy.request_log.labels import LABEL, LOGGED_END, QUIET_END
from orchestra_agent.features.ingress.haproxy.request_log.records import RING
from orchestra_agent.features.ingress.haproxy.request_log.sampling import (
    SAMPLE_MARK,
    SAMPLING_RULES,
    TABLE_SECTION,
)
from orchestra_agent.features.ingress.haproxy.spec import section

# A pipe takes a write of up to 4096 bytes whole or not at all, so lines are never mixed up.
_LINE_BYTES_MAX: Final = 4000
# This holds about 15,000 short records, for the time in which the agent does something else.
_RING_BYTES: Final = 2 << 20
# The status, HAProxy's termination state, the mark of a sample, the request's total time, and the part of it
# after the response's headers. `records.py` parses this.
_RECORD: Final = f"%ST %ts{SAMPLE_MARK} ms=%Ta body_ms=%Td route=%[{LABEL}]"
_SKIPPED_URLS_MAX: Final = 50


class LogDirectives(NamedTuple):
    """The lines for an HTTP frontend."""

    # They come before all other rules for requests.
    settings: list[str]
    # The actions for a request whose route has an access log, once that route is known. Each still needs a
    # condition with the ACL `logged`. Without any, that ACL does not exist.
    actions: list[str]

    def rules(self, condition: str = "") -> list[str]:
        """Returns the actions as rules, with a further condition that ends with a space."""
        condition += "logged !log_skipped"
        return [
            f"{each} {condition}" if " if " in each else f"{each} if {condition}" for each in self.actions
        ]


def log_sections(has_access_log: bool) -> str:
    """Returns the sections that declare the ring buffer, and the stick table of `sampling.py`."""
    return f"{TABLE_SECTION}ring {RING}\n" + section(
        [
            f"format {'rfc5424' if has_access_log else 'short'}",
            f"maxlen {2 * _LINE_BYTES_MAX}",
            f"size {_RING_BYTES}",
        ]
    )


def log_directives(settings: routes.AccessLog, client: str, has_access_log: bool) -> LogDirectives:
    """Returns a frontend's lines. `client` is the sample expression for the client's address."""
    lines = [
        # With the facility `kern`, a message's priority equals its level.
        f"log ring@{RING} len {_LINE_BYTES_MAX} kern",
        "option log-separate-errors",
        "option dontlognull",
        "option http-ignore-probes",
    ]
    if not settings.no_metrics:
        lines += SAMPLING_RULES
    if not has_access_log:
        # HAProxy escapes the path of %HPO, which has no query.
        request = f'client=%[{client}] "%[var(txn.host),bytes(0,300),json]" %{{+Q}}HPO'
        lines.append(f"log stdout len {_LINE_BYTES_MAX} format iso daemon notice")
        lines.append("log-format " + escape_word(f"{_RECORD} {request} endpoint=%s retries=%rc"))
        if settings.no_metrics:
            lines.append("option dontlog-normal")
        return LogDirectives(lines, actions=[])
    compiled = compile_format(settings.format or DEFAULT_FORMAT, client, escapes_json=settings.escapes_json)
    syslog = _checked_address(settings.syslog_address)
    if syslog:
        # `local7` is nginx's facility.
        lines += [f"log {syslog} len {_LINE_BYTES_MAX} local7 notice", "log-tag nginx"]
    is_default_on = settings.scope == routes.AccessLog.ALL
    lines += [
        f"log stdout len {_LINE_BYTES_MAX} format raw daemon {'warning' if syslog else 'notice'}",
        f"log-format {escape_word(compiled.text or '-')}",
        f"log-format-sd {escape_word(_RECORD)}",
        *_logged_acl(is_default_on),
        *_skipped_acl(settings),
        *compiled.first_rules,
        *compiled.response_rules,
    ]
    return LogDirectives(lines, [*compiled.detail_rules, "http-request set-log-level notice"])


def _logged_acl(is_default_on: bool) -> list[str]:
    if not is_default_on:
        return [f"acl logged var(txn.to) -m end {LOGGED_END}"]
    # A request that has matched no route has no txn.to.
    return [f"acl logged str(),concat(,txn.to) -m reg ^(?!.*{QUIET_END}\\x24)"]


def _skipped_acl(settings: routes.AccessLog) -> list[str]:
    urls = [
        url for url in settings.skipped_urls[:_SKIPPED_URLS_MAX] if url.startswith("/") and "\0" not in url
    ]
    return [f"acl log_skipped pathq -m str {escape_word(url)}" for url in urls] or [
        "acl log_skipped always_false"
    ]


def _checked_address(text: str) -> str:
    """Returns ADDRESS:PORT in HAProxy's syntax, or "" if the text is anything else."""
    host, _, port = text.rpartition(":")
    try:
        address = ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return ""
    is_valid = "%" not in host and port.isdecimal() and 0 < int(port) < 65536
    return host_port(str(address), int(port)) if is_valid else ""
