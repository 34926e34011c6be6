"""Turns the plan of a Gateway into entries for the route table: its ports, host names and certificates.

These entries have no routing rules, which come from the routes.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from orchestra.features.ingress.control.gateways.plans.gateways import GatewayPlan
from orchestra.features.ingress.control.gateways.plans.hostnames import wider_names
from orchestra.features.ingress.control.gateways.plans.inputs import ResourceRef
from orchestra.features.ingress.control.gateways.plans.listeners import Listener
from orchestra.features.ingress.control.route_table import HostKey, HostPart, SourceRoutes
from orchestra.objects.names import dns_subdomain
from orchestra.pb import routes_v1_pb2 as routes

# A listener's first certificate is its default. The others are served for at most this many DNS names.
_ADDITIONAL_NAMES_MAX: Final = 100
# A fake creation time, later than any real one. Ingresses and Gateways can both define the node front of a
# port, and the route table uses the definition with the earliest creation time. Gateways use this time so
# that the Ingresses' definition wins, since it has a default certificate.
_LATEST_CREATION_TIME: Final = 1 << 62


def table_entry_names(gateway: ResourceRef) -> tuple[str, str]:
    """Returns the names of a Gateway's entries in the route table: for its own fronts and its node fronts."""
    return str(gateway), f"{gateway}/nodes"


def table_entries_of_gateway(plan: GatewayPlan) -> Iterator[SourceRoutes]:
    """Yields the entries for a Gateway's own fronts and hosts, for its node fronts, and for each ListenerSet.

    If an Ingress has the same host, the table prefers the certificate of the older entry. A ListenerSet has
    an entry of its own so that it does not get the age and the namespace of its Gateway.
    """
    gateway = plan.resource
    listeners_by_owner: dict[ResourceRef, list[Listener]] = {}
    for listener in plan.listeners:
        if not listener.is_udp and listener.hostname in plan.hostnames_by_port.get(listener.port, ()):
            listeners_by_owner.setdefault(listener.owner, []).append(listener)
    hosts, certificates = _hosts_and_certificates(plan, listeners_by_owner.get(gateway.ref, ()))
    https_ports = {each.port for each in plan.listeners if each.protocol == "HTTPS"}
    for port, front in plan.fronts.items():
        if front.tls and port not in https_ports:
            hosts.setdefault(HostKey(front.name, ""), HostPart(stream=routes.Stream()))
    own_name, nodes_name = table_entry_names(gateway.ref)
    yield SourceRoutes(own_name, gateway.created, hosts, [*plan.fronts.values()], certificates)
    yield SourceRoutes(nodes_name, _LATEST_CREATION_TIME, fronts=[*plan.node_fronts.values()])
    for ref, listener_set in plan.listener_sets.items():
        hosts, certificates = _hosts_and_certificates(plan, listeners_by_owner.get(ref, ()))
        created = max(gateway.created, listener_set.resource.created)
        yield SourceRoutes(str(ref), created, hosts, certificates=certificates)


def _hosts_and_certificates(
    plan: GatewayPlan, listeners: Iterable[Listener]
) -> tuple[dict[HostKey, HostPart], list[routes.Certificate]]:
    hosts: dict[HostKey, HostPart] = {}
    certificates = {}
    for listener in listeners:
        served = listener.certificates if listener.fronts else ()
        certificates.update({each.certificate.name: each.certificate for each in served})
        # If a less specific listener covers this one, requests must not fall through to its routes.
        has_wider = any(
            name in plan.hostnames_by_port[listener.port] for name in wider_names(listener.hostname)
        )
        # The issuer of a ListenerSet's certificate looks the host up to find the Gateway for the ACME
        # challenge.
        awaits_certificate = listener.owner != plan.resource.ref and listener.certificate_error is not None
        for front in plan.fronts_at(listener.port):
            if front.tls != listener.is_on_tls_port or not (
                served or has_wider or listener.has_streams or awaits_certificate
            ):
                continue
            if served:
                for name, certificate in _additional_certificate_names(plan, listener):
                    key = HostKey(front.name, name, one_label=name.startswith("*"))
                    hosts.setdefault(key, HostPart(certificate=certificate))
            first = served[0].certificate.name if served else ""
            hosts[HostKey(front.name, listener.hostname)] = HostPart(
                certificate=first,
                ends_search=has_wider,
                tls=_host_tls(plan, listener),
                # An empty stream rejects the connections that no route gets.
                stream=routes.Stream() if listener.has_streams else None,
            )
    return hosts, [*certificates.values()]


def _host_tls(plan: GatewayPlan, listener: Listener) -> routes.HostTls | None:
    """Returns the TLS settings of the host that has a listener's hostname."""
    if listener.protocol != "HTTPS":
        return None
    name = f"{plan.resource.ref}/{listener.hostname}"
    return routes.HostTls(listener=name, client_certificates=listener.client_certificates)


def _additional_certificate_names(plan: GatewayPlan, listener: Listener) -> Iterable[tuple[str, str]]:
    """Returns (DNS name, certificate name) for the names that the first certificate lacks and another has."""
    first, *additional = listener.certificates
    named = ((name, each.certificate.name) for each in additional for name in sorted(each.names))
    return [
        (name, certificate)
        for name, certificate in islice(named, _ADDITIONAL_NAMES_MAX)
        if not dns_subdomain(name.removeprefix("*."))
        and not first.covers(name)
        and plan.is_most_specific(listener, name)
    ]
