"""Keeps the plans of all objects current, one object at a time."""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final

from orchestra.control.edge.gateways.plans.gateways import (
    ClassPlan,
    GatewayPlan,
    asked_by_gateway,
    plan_class,
    plan_gateway,
    sources_of,
    stated_by_gateway,
)
from orchestra.control.edge.gateways.plans.inputs import (
    GATEWAY,
    GATEWAY_CLASS,
    GRANT,
    GRPC_ROUTE,
    HTTP_ROUTE,
    TLS_POLICY,
    Cluster,
    Fact,
    Facts,
    Given,
    Ref,
    Relation,
    stated_by_grant,
    stated_by_tls_policy,
)
from orchestra.control.edge.gateways.plans.routes import RoutePlan, attachment, plan_route
from orchestra.control.edge.gateways.plans.target_ports import FREE_PORT, TargetPorts
from orchestra.control.edge.route_table import RouteTable

# The kinds that have plans. A plan reads those of earlier kinds, so these are made first.
KINDS: Final = (GRANT, TLS_POLICY, GATEWAY_CLASS, GATEWAY, HTTP_ROUTE, GRPC_ROUTE)


class Planner:
    """Puts the plans' routes into a table. A step costs as much as its own object, however many there are.

    planned: called with each object whose status may have to change.
    """

    def __init__(
        self, table: RouteTable, cluster: Cluster, ports: TargetPorts, planned: Callable[[Ref], None]
    ) -> None:
        self._table = table
        self._cluster = cluster
        self._ports = ports
        self._planned = planned
        self.classes: dict[Ref, ClassPlan] = {}
        self.gateways: dict[Ref, GatewayPlan] = {}
        self.routes: dict[Ref, RoutePlan] = {}
        self._read: Relation[Ref, Fact] = Relation()
        self._stated: Relation[Ref, Fact] = Relation()
        self._due: dict[str, OrderedDict[Ref, None]] = {kind: OrderedDict() for kind in KINDS}

    def outdate(self, ref: Ref) -> None:
        """An object of the Gateway API is new, changed or gone."""
        self._due[ref.kind][ref] = None

    def changed(self, fact: Fact) -> bool:
        """Outdates the plans that have read a fact, and returns whether there are any."""
        for ref in (readers := self._read.owners(fact)):
            self.outdate(ref)
        return bool(readers)

    def is_due(self, ref: Ref) -> bool:
        """Whether an object's plan is outdated."""
        return ref in self._due[ref.kind]

    def next_due(self) -> Ref | None:
        """The object to plan next."""
        return next((next(iter(due)) for due in self._due.values() if due), None)

    def attached(self, gateway: Ref, listener: str) -> int:
        """How many routes a listener has accepted."""
        return len(self._stated.owners(attachment(gateway, listener)))

    def plan(self, ref: Ref, given: Given | None) -> None:
        """Plans an object, or forgets one that is gone."""
        self._due[ref.kind].pop(ref, None)
        facts = Facts(self._cluster, self._stated)
        stated: Iterable[Fact] = ()
        if ref.kind == GATEWAY_CLASS:
            self._plan_class(ref, given)
        elif ref.kind == GATEWAY:
            stated = self._plan_gateway(ref, given, facts)
        elif ref.kind in (HTTP_ROUTE, GRPC_ROUTE):
            stated = self._plan_route(ref, given, facts)
        elif given is not None:
            stated = stated_by_grant(given) if ref.kind == GRANT else stated_by_tls_policy(given)
        self._state(ref, stated)
        # No plan depends on what it states itself.
        self._due[ref.kind].pop(ref, None)
        self._read.replace(ref, facts.read)
        if ref.kind not in (GRANT, TLS_POLICY):
            self._planned(ref)

    def _state(self, ref: Ref, facts: Iterable[Fact]) -> None:
        for fact in self._stated.replace(ref, list(facts)):
            self.changed(fact)
            gateway = fact[1]
            if isinstance(gateway, Ref):
                # It is an attachment, which the Gateway's status counts.
                self._planned(gateway)

    def _plan_class(self, ref: Ref, given: Given | None) -> None:
        self.classes.pop(ref, None)
        if given is not None and (plan := plan_class(given)) is not None:
            self.classes[ref] = plan
        self.changed(ref)

    def _plan_gateway(self, ref: Ref, given: Given | None, facts: Facts) -> Iterable[Fact]:
        before = self.gateways.get(ref)
        plan = None
        if given is not None:
            class_ref = Ref(GATEWAY_CLASS, "", given.spec["gatewayClassName"])
            facts.read[class_ref] = None
            if class_ref in self.classes:
                plan = plan_gateway(given, self.classes[class_ref], facts, self._ports, self.gateways)
        if before and plan and before.age != plan.age:
            # It was deleted and created again, so that its rivals for the nodes' ports are older now.
            self._state(ref, ())
        if (before and before.listeners) != (plan and plan.listeners):
            self.changed(ref)
        if self._ports.keep_only(ref, plan.fronts if plan else ()):
            self.changed(FREE_PORT)
        if plan is None:
            self.gateways.pop(ref, None)
            for source in sources_of(ref):
                self._table.remove(source)
            return ()
        self.gateways[ref] = plan
        for asked in asked_by_gateway(plan):
            self._table.put(asked)
        return stated_by_gateway(plan)

    def _plan_route(self, ref: Ref, given: Given | None, facts: Facts) -> Iterable[Fact]:
        plan = None if given is None else plan_route(given, facts, self.gateways)
        if plan is None or plan.asked is None:
            self._table.remove(str(ref))
        else:
            self._table.put(plan.asked)
        if plan is None:
            self.routes.pop(ref, None)
            return ()
        self.routes[ref] = plan
        return plan.attachments
