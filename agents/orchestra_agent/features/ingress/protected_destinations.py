"""Keeps an Ingress's subrequests from reaching the pods behind another namespace's protected Ingress.

A subrequest is a request that the ingress proxy makes on its own, to the URL in `auth-url` or
`mirror-target`. The Ingress chooses its method, path and headers, and can read the status and the headers of
the response. Such a URL may name an IP address, or an authentication service in another namespace. If it
could name a protected application, the proxy would call that application without its access control, and past
any NetworkPolicy that admits only the proxy.

So a rule whose authentication service is protected responds with 500, and a mirror that is protected gets no
requests. `protected_pods.py` does the same for the rules' backends.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import cached_property
from typing import Final

from orchestra.features.ingress.model.annotations.trusted_namespaces import trusting_command
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.endpoints import resolve_alias
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    ProtectedPort,
    ServicePort,
    namespace_of,
)
from orchestra_agent.features.ingress.haproxy.tenancy import ADMIN_NAMESPACE
from orchestra_agent.features.ingress.protected_pods import (
    ServiceFrontends,
    listed_endpoints,
    protected_ports_by_pod,
)
from orchestra_agent.network.services.catalog import ServiceCatalog

_UNSERVABLE: Final = routes.Answer(
    status=500, text="500: the proxy cannot serve the rule for this request: see `orchestra why HOST`\n"
)


def withhold_protected_destinations(
    desired: DesiredConfig, protected: Collection[ProtectedPort], catalog: ServiceCatalog, domain: str
) -> tuple[DesiredConfig, dict[str, str]]:
    """Returns the configuration without the forbidden subrequests, and the reason for each affected Ingress.

    An Ingress is named Ingress/NAMESPACE/NAME. `domain` is the cluster's DNS domain.
    """
    if not protected:
        return desired, {}
    checker = _DestinationChecker(desired, protected, catalog, domain)
    changed_hosts = {}
    reasons = {}
    for key, host in desired.hosts.items():
        for index, rule in enumerate(host.rules):
            if not rule.HasField("access") and not rule.HasField("filters"):
                continue
            replacement = checker.replacement(rule)
            if replacement is None:
                continue
            if key not in changed_hosts:
                changed_hosts[key] = routes.Host.FromString(host.SerializeToString())
            safe_rule, reasons[rule.source] = replacement
            changed_hosts[key].rules[index].CopyFrom(safe_rule)
    if not changed_hosts:
        return desired, {}
    return replace(desired, hosts={**desired.hosts, **changed_hosts}), reasons


class _DestinationChecker:
    """Finds the protected Service ports to which the destinations of subrequests lead."""

    def __init__(
        self,
        desired: DesiredConfig,
        protected: Collection[ProtectedPort],
        catalog: ServiceCatalog,
        domain: str,
    ) -> None:
        self._endpoints = desired.endpoints
        self._protected = protected
        self._catalog = catalog
        self._domain = domain
        # The results of `_reached_ports`, by the serialized destination. Many rules have the same one.
        self._reached: dict[bytes, set[ProtectedPort]] = {}

    def replacement(self, rule: routes.Rule) -> tuple[routes.Rule, str] | None:
        """Returns the rule to serve in place of `rule`, and the reason. Returns None if `rule` is fine."""
        if why := self._why_forbidden(rule, rule.access.external.destination):
            closed = routes.Rule(
                source=rule.source,
                path=rule.path,
                method=rule.method,
                headers=rule.headers,
                query_parameters=rule.query_parameters,
                protection=rule.protection,
                answer=_UNSERVABLE,
            )
            return closed, f"the authentication service {why}"
        for mirror in rule.filters.mirrors:
            if why := self._why_forbidden(rule, mirror.destination):
                unmirrored = routes.Rule.FromString(rule.SerializeToString())
                unmirrored.filters.ClearField("mirrors")
                return unmirrored, f"the mirror gets no requests, because it {why}"
        return None

    def _why_forbidden(self, rule: routes.Rule, destination: routes.Destination) -> str:
        if destination.is_approved or not (destination.backend.service or destination.outside_host):
            return ""
        namespace = namespace_of(rule.source)
        # A Gateway API route needs a ReferenceGrant from the other namespace, which is consent enough.
        if not rule.source.startswith("Ingress/") or namespace == ADMIN_NAMESPACE:
            return ""
        key = destination.SerializeToString()
        if key not in self._reached:
            self._reached[key] = set(self._reached_ports(destination))
        for each in sorted(self._reached[key], key=lambda each: (each.port, each.ingress)):
            owner, service, _ = each.port
            if owner != namespace and each.trusted_namespaces.isdisjoint(("*", namespace)):
                command = trusting_command(
                    owner, f"ingress/{each.ingress}", [*each.trusted_namespaces, namespace]
                )
                return (
                    f"leads to {owner}/{service}, whose Ingress restricts access. "
                    f"Run `{command}` to allow that"
                )
        return ""

    def _reached_ports(self, destination: routes.Destination) -> Iterator[ProtectedPort]:
        backend = destination.backend
        ports: list[ServicePort] = []
        addresses: frozenset[Address] = frozenset([(destination.outside_host, backend.port)])
        if backend.service:
            named = (backend.namespace, backend.service, backend.port)
            target = resolve_alias(self._catalog, named, self._domain)
            ports = [named, (*target.service, target.port)]
            addresses = self._endpoints.get(named, frozenset())
        ports += self._frontends.ports_at(addresses)
        # The ports themselves are compared too, because a Service that is scaled to zero has no pods.
        yield from (each for each in self._protected if each.port in ports)
        for pod in addresses.union(*(listed_endpoints(self._catalog, port) for port in ports)):
            yield from self._by_pod.get(pod, ())

    @cached_property
    def _by_pod(self) -> dict[Address, list[ProtectedPort]]:
        return protected_ports_by_pod(self._catalog, self._protected)

    @cached_property
    def _frontends(self) -> ServiceFrontends:
        return ServiceFrontends(self._catalog)
