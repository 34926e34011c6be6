"""Keeps an older agent from serving a routing rule without the parts that it does not understand.

During an upgrade, a new master sends its routes (`routes_v1.proto`) to old agents too. Protobuf ignores
unknown fields, so such an agent would serve a password-protected path without asking for the password. The
master therefore "guards" such a rule: it sends a rule that responds with 503, and puts the real rule into its
field `guarded`. An agent that is new enough takes the real rule out again.
"""

from typing import Final
from urllib.parse import unquote

from orchestra.objects.network.path_patterns import escape_pattern
from orchestra.pb import routes_v1_pb2 as routes

# The revision of `routes_v1.proto` that this release understands. Raise it when a release adds a field that
# an agent must not ignore, and set `Rule.revision` in the rules that use the field.
ROUTES_REVISION: Final = 2
# The revision that has added `Access.sign_in`.
SIGN_IN_REVISION: Final = 2

_TOO_OLD: Final = "The proxy on this node is too old for this path's route: upgrade the node.\n"


def guard_rule(rule: routes.Rule) -> routes.Rule:
    """Returns the rule to send to the agents. That is `rule` itself if every agent can serve it safely."""
    verifies_backend = any(each.tls.authorities or each.tls.system_authorities for each in rule.backends)
    if not rule.revision and not rule.HasField("access") and not verifies_backend:
        return rule
    guard = routes.Rule(
        source=rule.source,
        path=_path_for_old_agents(rule.path),
        method=rule.method,
        headers=rule.headers,
        query_parameters=rule.query_parameters,
        answer=routes.Answer(status=503, text=_TOO_OLD),
        guarded=rule,
    )
    if rule.access.HasField("sign_in"):
        guard.guarded.revision = max(rule.revision, SIGN_IN_REVISION)
    return guard


def _path_for_old_agents(path: routes.Match) -> routes.Match:
    """Returns a match for the same paths that does not need the field `is_text`.

    An old agent would take the text prefix /admin for whole segments, and give /admin.php to the next rule.
    """
    if not path.is_text:
        return path
    return routes.Match(type=routes.Match.PATTERN, value=f"{escape_pattern(unquote(path.value))}(?s:.*)")


def unguard_rules(host: routes.Host) -> routes.Host:
    """Replaces each guarded rule of a host that this release understands by the real rule. Returns `host`."""
    for rule in host.rules:
        if rule.HasField("guarded") and rule.guarded.revision <= ROUTES_REVISION:
            # `CopyFrom` clears its target first, so it must not read from a part of that target.
            real_rule = routes.Rule()
            real_rule.CopyFrom(rule.guarded)
            rule.CopyFrom(real_rule)
    return host
