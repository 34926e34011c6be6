"""Keeps an older agent from serving a routing rule without the parts that it does not understand.

During an upgrade, a new master sends its routes (`routes_v1.proto`) to old agents too. Protobuf ignores
unknown fields, so such an agent would serve a password-protected path without asking for the password. The
master therefore "guards" such a rule: it sends a rule that responds with 503, and puts the real rule into its
field `guarded`. An agent that is new enough takes the real rule out again.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes

# The revision of `routes_v1.proto` that this release understands. Raise it when a release adds a field that
# an agent must not ignore, and set `Rule.revision` in the rules that use the field for as long as
# OLDEST_PEER lacks it.
ROUTES_REVISION: Final = 2

_TOO_OLD: Final = "The proxy on this node is too old for this path's route: upgrade the node.\n"


def guard_rule(rule: routes.Rule) -> routes.Rule:
    """Returns the rule to send to the agents. That is `rule` itself if every agent can serve it safely."""
    if not rule.revision:
        return rule
    return routes.Rule(
        source=rule.source,
        path=rule.path,
        method=rule.method,
        headers=rule.headers,
        query_parameters=rule.query_parameters,
        answer=routes.Answer(status=503, text=_TOO_OLD),
        guarded=rule,
    )


def unguard_rules(host: routes.Host) -> routes.Host:
    """Replaces each guarded rule of a host that this release understands by the real rule. Returns `host`."""
    for rule in host.rules:
        if rule.HasField("guarded") and rule.guarded.revision <= ROUTES_REVISION:
            # `CopyFrom` clears its target first, so it must not read from a part of that target.
            real_rule = routes.Rule()
            real_rule.CopyFrom(rule.guarded)
            rule.CopyFrom(real_rule)
    return host
