"""Keeps the plans of all Gateway API objects up to date, incrementally and without I/O.

A plan is the result for one object: its conditions, and its entries for the route table. The caller reports
changes, and calls `plan` for each outdated object. When a fact changes, only the plans that have looked it up
through `PlanInputs` become outdated.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from orchestra.features.ingress.control.gateways.plans.gateways import (
    ClassPlan,
    GatewayPlan,
    plan_class,
    plan_gateway,
)
from orchestra.features.ingress.control.gateways.plans.hostnames import wider_names
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    GATEWAY_CLASS,
    LISTENER_SET,
    REFERENCE_GRANT,
    ROUTE_KINDS,
    TLS_POLICY,
    UDP_ROUTE,
    ClusterLookups,
    ConditionValue,
    Fact,
    ParsedResource,
    PlanInputs,
    Relation,
    ResourceRef,
    facts_of_grant,
)
from orchestra.features.ingress.control.gateways.plans.listener_sets import child_fact, parent_of
from orchestra.features.ingress.control.gateways.plans.listeners import Listener
from orchestra.features.ingress.control.gateways.plans.routes import RoutePlan, attachment_fact, plan_route
from orchestra.features.ingress.control.gateways.plans.target_ports import FREE_PORT_FACT, TargetPorts
from orchestra.features.ingress.control.gateways.plans.tls_policies import (
    BackendSecurity,
    TlsPolicyPlan,
    plan_tls_policy,
    policy_conflict,
)
from orchestra.features.ingress.control.gateways.plans.udp import UdpRoutes
from orchestra.features.ingress.control.route_table import HostKey, HostPart, RouteTable, SourceRoutes
from orchestra.objects.names import dns_subdomain
from orchestra.pb import routes_v1_pb2 as routes

# The kinds that have plans. A plan depends on the plans of earlier kinds, so those are computed first.
KINDS: Final = (REFERENCE_GRANT, TLS_POLICY, GATEWAY_CLASS, LISTENER_SET, GATEWAY, *ROUTE_KINDS)
# A listener's first certificate is its default. The others are served for at most this many DNS names.
_ADDITIONAL_NAMES_MAX: Final = 100
# A fake creation time, later than any real one. Ingresses and Gateways can both define the node front of a
# port, and the route table uses the definition with the earliest creation time. Gateways use this time so
# that the Ingresses' definition wins, since it has a default certificate.
_LATEST_CREATION_TIME: Final = 1 << 62


class Planner:
    """Holds all plans. The cost of planning one object does not depend on how many other objects there are.

    The exception is a Gateway, which is planned together with all of its ListenerSets.

    enqueue_status: called with each object whose status may have to change.
    """

    def __init__(
        self,
        table: RouteTable,
        cluster: ClusterLookups,
        ports: TargetPorts,
        enqueue_status: Callable[[ResourceRef], None],
    ) -> None:
        self._table = table
        self._cluster = cluster
        self._ports = ports
        self._enqueue_status = enqueue_status
        self.classes: dict[ResourceRef, ClassPlan] = {}
        self.gateways: dict[ResourceRef, GatewayPlan] = {}
        self.routes: dict[ResourceRef, RoutePlan] = {}
        self.udp_routes = UdpRoutes()
        self.tls_policies: dict[ResourceRef, TlsPolicyPlan] = {}
        # All ListenerSets. Their plans are a part of their Gateways' plans.
        self.listener_sets: dict[ResourceRef, ParsedResource] = {}
        # The facts on which each object's plan depends, and the facts that it provides.
        self._dependencies: Relation[ResourceRef, Fact] = Relation()
        self._provided: Relation[ResourceRef, Fact] = Relation()
        # The objects to plan, by kind, in the order in which they became outdated.
        self._outdated: dict[str, OrderedDict[ResourceRef, None]] = {kind: OrderedDict() for kind in KINDS}

    def invalidate(self, ref: ResourceRef) -> None:
        """Marks the plan of an object as outdated, because the object is new, changed or deleted."""
        self._outdated[ref.kind][ref] = None

    def invalidate_dependents(self, fact: Fact) -> bool:
        """Marks the plans that depend on a fact as outdated, and returns whether there are any."""
        dependents = self._dependencies.owners(fact)
        for ref in dependents:
            self.invalidate(ref)
        return bool(dependents)

    def is_outdated(self, ref: ResourceRef) -> bool:
        return ref in self._outdated[ref.kind]

    def next_outdated(self) -> ResourceRef | None:
        """Returns the object to plan next, or None if all plans are up to date."""
        return next((next(iter(outdated)) for outdated in self._outdated.values() if outdated), None)

    def attached_routes(self, owner: ResourceRef, listener: str) -> int:
        """How many routes a listener of a Gateway or of a ListenerSet has accepted."""
        return len(self._provided.owners(attachment_fact(owner, listener)))

    def policy_ancestors(self, policy: ResourceRef) -> list[ResourceRef]:
        """Returns the Gateways that have a route to a Service which a BackendTLSPolicy names."""
        routes = self._provided.owners(_policy_user_fact(policy))
        return sorted({gateway for route in routes for gateway in self.routes[route].gateways})

    def policy_accepted(self, plan: TlsPolicyPlan) -> ConditionValue:
        conflict = policy_conflict(
            plan, lambda fact: (self.tls_policies[ref] for ref in self._provided.owners(fact))
        )
        return conflict or plan.accepted

    def plan(self, ref: ResourceRef, resource: ParsedResource | None) -> None:
        """Plans an object. If `resource` is None, the object is gone and its plan is removed."""
        self._outdated[ref.kind].pop(ref, None)
        inputs = PlanInputs(self._cluster, self._provided)
        provided: Iterable[Fact] = ()
        if ref.kind == GATEWAY_CLASS:
            self._plan_class(ref, resource)
        elif ref.kind == GATEWAY:
            provided = self._plan_gateway(ref, resource, inputs)
        elif ref.kind in ROUTE_KINDS:
            provided = self._plan_route(ref, resource, inputs)
        elif ref.kind == LISTENER_SET:
            provided = self._record_listener_set(ref, resource)
        elif ref.kind == TLS_POLICY:
            provided = self._plan_tls_policy(ref, resource, inputs)
        elif resource is not None:
            provided = facts_of_grant(resource)
        self._set_provided(ref, provided)
        # A change of the facts that a plan provides must not make that same plan outdated.
        self._outdated[ref.kind].pop(ref, None)
        self._dependencies.replace(ref, inputs.dependencies)
        if ref.kind != REFERENCE_GRANT:
            self._enqueue_status(ref)

    def remove_stale_listener_sets(self) -> None:
        """Removes the table's entries for the ListenerSets that only an earlier planner served."""
        served = {str(ref) for plan in self.gateways.values() for ref in plan.listener_sets}
        for source in self._table.sources(LISTENER_SET):
            if source not in served:
                self._table.remove(source)

    def _set_provided(self, ref: ResourceRef, facts: Iterable[Fact]) -> None:
        """Replaces the facts that an object provides, and invalidates the plans that this affects."""
        for fact in self._provided.replace(ref, list(facts)):
            self.invalidate_dependents(fact)
            subject = fact[1]
            if isinstance(subject, ResourceRef):
                # The fact is about another object whose status reports it. For example, ("attached", gateway,
                # listener) counts in the listener's attachedRoutes.
                self._enqueue_status(subject)

    def _record_listener_set(self, ref: ResourceRef, resource: ParsedResource | None) -> Iterable[Fact]:
        before = self.listener_sets.pop(ref, None)
        self.invalidate_dependents(ref)
        parent = None if resource is None else parent_of(resource)
        if before is not None and parent_of(before) != parent:
            self._table.remove(str(ref))
        if resource is None or parent is None:
            return ()
        self.listener_sets[ref] = resource
        return [child_fact(parent)]

    def _plan_tls_policy(
        self, ref: ResourceRef, resource: ParsedResource | None, inputs: PlanInputs
    ) -> Iterable[Fact]:
        self.tls_policies.pop(ref, None)
        self.invalidate_dependents(ref)
        if resource is None:
            return ()
        self.tls_policies[ref] = plan_tls_policy(resource, inputs)
        return self.tls_policies[ref].facts()

    def _plan_class(self, ref: ResourceRef, resource: ParsedResource | None) -> None:
        self.classes.pop(ref, None)
        # A GatewayClass of another controller has no plan, and so its Gateways get none either.
        plan = None if resource is None else plan_class(resource)
        if plan is not None:
            self.classes[ref] = plan
        self.invalidate_dependents(ref)

    def _plan_gateway(
        self, ref: ResourceRef, resource: ParsedResource | None, inputs: PlanInputs
    ) -> Iterable[Fact]:
        before = self.gateways.get(ref)
        plan = None
        if resource is not None:
            class_ref = ResourceRef(GATEWAY_CLASS, "", resource.spec["gatewayClassName"])
            inputs.dependencies[class_ref] = None
            if class_ref in self.classes:
                children = inputs.providers_of(child_fact(ref))
                inputs.dependencies |= dict.fromkeys(children)
                listener_sets = [self.listener_sets[each] for each in children]
                plan = plan_gateway(
                    resource, listener_sets, self.classes[class_ref], inputs, self._ports, self.gateways
                )
        for fact in _changed_keys(
            before.route_inputs() if before else {}, plan.route_inputs() if plan else {}
        ):
            self.invalidate_dependents(fact)
        # Another Gateway may win or lose a host name on the nodes' addresses if the age of a reservation
        # changes, for example because the Gateway was deleted and recreated.
        reservations = plan.node_reservations if plan else {}
        for fact in _changed_keys(before.node_reservations if before else {}, reservations):
            self.invalidate_dependents(fact)
        # Free the target ports that are no longer needed, and then retry the Gateways that have found no free
        # port.
        gateway_ports = plan.fronts.keys() if plan else ()
        has_freed_ports = self._ports.keep_only(ref, gateway_ports)
        if has_freed_ports:
            self.invalidate_dependents(FREE_PORT_FACT)
        if plan is None:
            self.gateways.pop(ref, None)
            for entry_name in _table_entry_names(ref):
                self._table.remove(entry_name)
            for listener_set in self._provided.owners(child_fact(ref)):
                self._table.remove(str(listener_set))
                self._enqueue_status(listener_set)
            return ()
        self.gateways[ref] = plan
        # These entries have the Gateway's ports, host names and certificates, and no routing rules.
        for table_entry in _table_entries_of_gateway(plan):
            self._table.put(table_entry)
        return reservations

    def _plan_route(
        self, ref: ResourceRef, resource: ParsedResource | None, inputs: PlanInputs
    ) -> Iterable[Fact]:
        plan = None
        if resource is not None:
            security = BackendSecurity(inputs, self.tls_policies)
            plan = plan_route(resource, inputs, self.gateways, self.listener_sets, security)
        if ref.kind == UDP_ROUTE:
            for affected in sorted(self.udp_routes.put(ref, plan.udp if plan else None)):
                self._enqueue_status(affected)
        if plan is None or plan.table_entry is None:
            self._table.remove(str(ref))
        else:
            self._table.put(plan.table_entry)
        if plan is None:
            self.routes.pop(ref, None)
            return ()
        self.routes[ref] = plan
        # The route's Gateways may have changed, and so may the conflicts among these policies.
        for policy in plan.tls_policies:
            self._enqueue_status(policy)
        return [*plan.attachments, *map(_policy_user_fact, plan.tls_policies)]


def _changed_keys(before: Mapping[Fact, object], after: Mapping[Fact, object]) -> list[Fact]:
    return [key for key in {**before, **after} if before.get(key) != after.get(key)]


def _policy_user_fact(policy: ResourceRef) -> Fact:
    """Returns the fact that a route provides for each BackendTLSPolicy that names one of its Services."""
    return "uses policy", policy


def _table_entry_names(gateway: ResourceRef) -> tuple[str, str]:
    """Returns the names of a Gateway's entries in the route table: for its own fronts and its node fronts."""
    return str(gateway), f"{gateway}/nodes"


def _table_entries_of_gateway(plan: GatewayPlan) -> Iterator[SourceRoutes]:
    """Yields the entries for a Gateway's own fronts and hosts, for its node fronts, and for each ListenerSet.

    These entries have no routing rules, which come from the routes.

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
    own_name, nodes_name = _table_entry_names(gateway.ref)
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
