"""The fuzz target for ingress-nginx's snippets, from the annotation to HAProxy's configuration.

It imports the modules that the product imports lazily, so that the fuzzer instruments them.
"""

import re

from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.features.ingress.model.annotations.snippets import reading  # noqa: F401
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.hosts import plan_host
from orchestra_agent.features.ingress.haproxy.scripts import host_scripts  # noqa: F401
from tests.unit.features.ingress.control.ingresses.translating import Objects
from tests.unit.features.ingress.control.leader import ingress

# The first byte chooses the annotation.
SNIPPETS = [
    b'0rewrite ^/a/(?<n>.*) "/b c/$n?q=$1" last;',
    b"0location ~* \\.x$ { return 200 'a\\n$uri'; } location ^~ /y { deny ::1; }",
    b'0if ($arg_a !~ "^b{2}") { set $c "${host}#"; }',
    b"1more_set_headers -s 404 -t a/b 'A: $http_b' C*; expires -1h; # d",
    b"1if ($host = a) { add_header A '%[b]' always; return 301 /; }",
    b"1proxy_set_header A $cookie_b; proxy_read_timeout 1m; allow all;",
    b"1gzip on; gzip_types a/b; gzip_min_length 1k;",
]
_RULESETS = ("acl", "http-request", "http-response", "http-after-response", "timeout", "option", "http-reuse")
_COMPRESSION = ("compression", ".if", ".endif")
_COMMENT = re.compile(r"  # [a-z ]+: [0-9]+,[a-z]+")
# Printable ASCII without the characters that HAProxy's parser gives a meaning, except in an escape.
_ESCAPED_LINE = re.compile(r"(?:[ !%&(-\[\]-~]|\\x[0-9a-f]{2})*")


def nginx_snippets(data):
    name = "configuration_snippet" if data[:1] == b"1" else "server_snippet"
    made = ingress("i", "a.org/ web", **{name: data[1:].decode(errors="replace")})
    settings = parse_ingress_settings(made, Objects())
    assert all(len(each) < 1000 for each in settings.refusals)
    if settings.refusals:
        return None
    rule = routes.Rule(source="Ingress/default/i", backends=[{"service": "web"}])
    rule.MergeFrom(settings.rule)
    for script in settings.host_scripts:
        script.source = rule.source
    plan = plan_host(
        routes.Host(name="a.org", rules=[rule], scripts=settings.host_scripts), routes.Front(), {}
    )
    # The master refuses whatever the agent could not compile, since only the master can name the line.
    assert not plan.refused
    for text in (*plan.snippets, *(lines for _, _, lines in plan.steps)):
        for line in text.split("\n")[:-1]:
            if _COMMENT.fullmatch(line):
                continue
            words = line.split()
            assert _ESCAPED_LINE.fullmatch(line), line
            assert words[0] in (*_RULESETS, *_COMPRESSION), line
            assert len(words) <= 64, line
    return plan
