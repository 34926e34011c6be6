"""Compiles a routing rule's basic authentication into directives of its HAProxy backend.

`../lua/passwords.lua` checks the passwords, and explains how it keeps slow hashes from stalling the proxy.
`over_load_budget` does the same for reloads.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.password_hashes import NAMESPACE_LOAD_MS_MAX, hash_cost
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_token,
    digest,
    escape_word,
    header_value,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.lua_scripts import lua_resources
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import Resource, error_response_rule, section

# The condition that the request has a right password.
HAS_PASSWORD: Final = "{ var(txn.password) -m str right }"
_USER_NAME: Final = re.compile(rb"[^\x00-\x1f:\x7f]{1,255}")
# The limit on the time for all namespaces' hashes in a reload. On a machine that is five times slower than
# the estimates assume, a reload still ends within its timeout.
_NODE_LOAD_MS_MAX: Final = 6 * NAMESPACE_LOAD_MS_MAX


def add_check(builder: BackendBuilder, basic: routes.BasicAuth) -> None:
    """Adds the directives after which HAS_PASSWORD has its value. Raises: UnservableRule."""
    name = _add_password_file(builder, basic)
    builder.resources |= lua_resources("passwords")
    # The script rations the checks by these two names.
    budgets = f"{name} {digest(builder.namespace)}"
    needs_crypt = "{ var(txn.password) -m str crypt }"
    builder.add(
        Phase.ACCESS,
        f"http-request set-var(txn.password_entry) http_auth_user,hex,map({name}.map)"
        " if !{ var(txn.admitted) -m found } { req.fhdr_cnt(authorization) eq 1 }",
        "http-request set-var(txn.client_network) var(txn.client_ip),ipmask(32,64)",
        f"http-request lua.check_password {budgets} if {{ var(txn.password_entry) -m found }}",
        f"http-request set-var(txn.crypt) str(right) if {needs_crypt} {{ http_auth({name}) }}",
        f"http-request lua.record_password {budgets} if {needs_crypt}",
        error_response_rule(429, "too many passwords are being tried: try again later")
        + " hdr retry-after 5 if { var(txn.password) -m str busy }",
    )
    if basic.user_header:
        header = checked_token(basic.user_header, "the header name").lower()
        if header in ("content-length", "transfer-encoding"):
            raise UnservableRule(f"the header {header} cannot be changed")
        # Many applications read X-User and X_User as the same header.
        spellings = "[-_]".join(map(re.escape, re.split("[-_]", header)))
        builder.add(
            Phase.ACCESS,
            f"http-request del-header {escape_word(f'^{spellings}$')} -m reg",
            f"http-request set-header {escape_word(header)} %[http_auth_user] if {HAS_PASSWORD}",
        )


def refusal(basic: routes.BasicAuth) -> str:
    """Returns the directive that asks for a password, without a condition. Raises: UnservableRule."""
    realm = basic.realm.replace("\\", "\\\\").replace('"', '\\"')
    challenge = header_value(f'Basic realm="{realm}"')
    response = error_response_rule(401, "a user name and a password are required")
    return f"{response} hdr www-authenticate {challenge}"


def _add_password_file(builder: BackendBuilder, basic: routes.BasicAuth) -> str:
    """Adds a map of all users, and a `userlist` of those whose hashes need crypt(3). Returns their name."""
    namespace = builder.namespace
    entries: dict[bytes, str] = {}
    crypt_users = []
    load_ms = 0.0
    for user in basic.users:
        text = user.name.decode(errors="surrogateescape")
        if not _USER_NAME.fullmatch(user.name) or user.name in entries:
            raise UnservableRule(f"the user name {quote_for_message(text)} is invalid or repeated")
        try:
            cost = hash_cost(user.hash)
        except ValueError as problem:
            raise UnservableRule(f"the user {quote_for_message(text)} has {problem}") from None
        entries[user.name] = f"{user.name.hex().upper()} {cost.check_ms:.1f}:{user.hash}\n"
        if cost.uses_crypt:
            crypt_users.append(f"user {escape_word(text)} password {escape_word(user.hash)}")
            load_ms += cost.load_ms
    # The name also selects a budget for checks, which another namespace must not be able to use up.
    name = f"users-{digest(namespace, entries)}"
    builder.resources.add(Resource("file", f"{name}.map", "".join(entries.values())))
    userlist = f"userlist {name}\n{section(crypt_users)}"
    builder.resources.add(Resource("section", name, userlist, namespace, round(load_ms)))
    return name


def over_load_budget(resources: Mapping[str, Collection[Resource]]) -> dict[str, str]:
    """Returns the backends to leave out so that HAProxy loads the others in time, each with the reason.

    `resources` and the result are keyed by a backend's directives. A namespace above its own limit loses its
    most expensive password files. Only if all namespaces together are then still above the node's limit, the
    most expensive namespace loses more.
    """
    # The files of each namespace, with the most expensive one last.
    by_namespace = defaultdict[str, list[Resource]](list)
    totals = defaultdict[str, int](int)
    costly = {each for needed in resources.values() for each in needed if each.load_ms}
    for resource in sorted(costly, key=lambda each: (each.load_ms, each.name)):
        by_namespace[resource.namespace].append(resource)
        totals[resource.namespace] += resource.load_ms
    reasons: dict[Resource, str] = {}
    while totals:
        namespace = max(totals, key=totals.__getitem__)
        if totals[namespace] > NAMESPACE_LOAD_MS_MAX:
            owner = "this namespace"
        elif sum(totals.values()) > _NODE_LOAD_MS_MAX:
            owner = "all namespaces together"
        else:
            break
        resource = by_namespace[namespace].pop()
        totals[namespace] -= resource.load_ms
        reasons[resource] = (
            f"the password files of {owner} take too long to load. Use fewer users or a lower bcrypt cost"
        )
    if not reasons:
        return {}
    return {rules: reasons[each] for rules, needed in resources.items() for each in needed if each in reasons}
