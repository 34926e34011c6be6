"""Keeps one namespace's wildcard host from taking over the hosts of another namespace's Ingresses.

The proxy looks for a request's rule, and for its TLS certificate, first in the exact host and then in the
matching wildcard hosts. So without this module, one namespace's `*.example.com` would get the requests for
another's `shop.example.com` that match no rule there, and could supply the certificate for that name.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import HostKey, namespace_of

# Only administrators write to this namespace, so its wildcards may serve the hosts of every namespace.
ADMIN_NAMESPACE: Final = "kube-system"


def matching_wildcards(name: str) -> Iterator[tuple[str, bool]]:
    """Yields each wildcard that matches a name, the most specific first.

    Each comes with a value of `Host.one_label`: True if the star matches exactly one DNS label, as in an
    Ingress, and False if it matches any number of them. So for `a.b.c` it yields ("*.b.c", True),
    ("*.b.c", False) and ("*.c", False).
    """
    labels = name.split(".")
    for cut in range(1, len(labels)):
        wildcard = ".".join(("*", *labels[cut:]))
        if cut == 1:
            yield wildcard, True
        yield wildcard, False


def _namespace_of(rule: routes.Rule) -> str:
    return namespace_of(rule.source)


def trusted_namespaces(host: routes.Host) -> set[str] | None:
    """Returns the namespaces whose wildcards may serve a host: those of its Ingresses, and ADMIN_NAMESPACE.

    Returns None, for no restriction, if no rule of the host comes from an Ingress. It also does so if a rule
    comes from the Gateway API, which itself defines which namespaces share a listener.
    """
    namespaces = set()
    for rule in host.rules:
        kind = rule.source.partition("/")[0]
        if kind.endswith("Route"):  # A kind of the Gateway API, such as HTTPRoute.
            return None
        if kind == "Ingress":
            namespaces.add(_namespace_of(rule))
    return namespaces | {ADMIN_NAMESPACE} if namespaces else None


def _matches_everything(rule: routes.Rule) -> bool:
    has_conditions = rule.method or rule.headers or rule.query_parameters
    # Prefixes are stored without a trailing slash, so the prefix "/" is "".
    return rule.path.type == routes.Match.PREFIX and not rule.path.value and not has_conditions


def _default_rules(nameless: routes.Host) -> list[routes.Rule]:
    """Returns the rule of the default backend, which matches every request to the host without a name.

    The protected rules that its namespace has before it come along, so that they cannot be bypassed.
    """
    index = next((index for index, rule in enumerate(nameless.rules) if _matches_everything(rule)), None)
    if index is None:
        return []
    default = nameless.rules[index]
    earlier = (rule for rule in nameless.rules[:index] if _namespace_of(rule) == _namespace_of(default))
    return [*(rule for rule in earlier if rule.HasField("protection")), default]


def _default_scripts(nameless: routes.Host) -> list[routes.HostScript]:
    """Returns the scripts that apply to the default backend. They may restrict access to it."""
    namespaces = set(map(_namespace_of, _default_rules(nameless)))
    return [script for script in nameless.scripts if namespace_of(script.source) in namespaces]


def isolate_hosts(hosts: Mapping[HostKey, routes.Host]) -> Mapping[HostKey, routes.Host]:
    """Returns the hosts, with `ends_search` set on each that a wildcard of an untrusted namespace matches.

    `ends_search` keeps the proxy from falling back to wildcard hosts. As in ingress-nginx, a request that
    matches none of the host's rules then goes to the default backend. A host with a rule that matches every
    request is left unchanged.
    """
    wildcards = {
        key: set(map(_namespace_of, host.rules))
        for key, host in hosts.items()
        if host.name.startswith("*.") and host.rules
    }
    if not wildcards:
        return hosts
    # By front: what an isolated host gets of the host without a name.
    defaults = {
        host.front: routes.Host(
            rules=_default_rules(host), scripts=_default_scripts(host), exposures=host.exposures
        )
        for host in hosts.values()
        if not host.name
    }
    result = dict(hosts)
    for key, host in hosts.items():
        if host.name.startswith("*.") or host.ends_search:
            continue
        # The namespaces of each wildcard that matches this host. A HostKey is (front, name, `one_label`).
        covering = [wildcards.get((host.front, *each), set()) for each in matching_wildcards(host.name)]
        if not any(covering) or any(map(_matches_everything, host.rules)):
            continue
        trusted = trusted_namespaces(host)
        if trusted is not None and not all(namespaces <= trusted for namespaces in covering):
            result[key] = _isolated(host, defaults)
    for front, name in _names_that_could_admit_themselves(hosts):
        host = result.get((front, name, False), routes.Host(front=front, name=name))
        if not host.ends_search:
            result[front, name, False] = _isolated(host, defaults)
    return result


def _isolated(host: routes.Host, defaults: Mapping[str, routes.Host]) -> routes.Host:
    isolated = routes.Host()
    isolated.CopyFrom(host)
    isolated.ends_search = True
    # This appends the rules and the scripts.
    isolated.MergeFrom(defaults.get(host.front, routes.Host()))
    return isolated


def _names_that_could_admit_themselves(hosts: Mapping[HostKey, routes.Host]) -> Iterator[tuple[str, str]]:
    """Yields each front and exact name at which a wildcard's rule would ask a stranger for access.

    With `auth-url: https://$host/...`, a namespace with rules for a name, at any front, decides about the
    requests for that name that reach the wildcard.
    """
    # By wildcard: the front of each such rule, and the namespaces that it trusts.
    asking: dict[str, set[tuple[str, frozenset[str]]]] = {}
    for host in hosts.values():
        if host.name.startswith("*."):
            for rule in host.rules:
                if rule.protection.asks_request_host:
                    trusted = frozenset(
                        (_namespace_of(rule), ADMIN_NAMESPACE, *rule.protection.trusted_namespaces)
                    )
                    asking.setdefault(host.name, set()).add((host.front, trusted))
    if not asking:
        return
    for host in hosts.values():
        if host.name.startswith("*."):
            continue
        for front, trusted in sorted(
            asking.get(f"*.{host.name.partition('.')[2]}", ()), key=lambda each: each[0]
        ):
            if "*" not in trusted and not trusted.issuperset(map(_namespace_of, host.rules)):
                yield front, host.name
