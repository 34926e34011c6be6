"""ListenerSets: objects that add listeners to a Gateway, typically from another namespace.

The plan of a ListenerSet is a part of its Gateway's plan. The Gateway's own listeners take precedence, and
then those of the oldest ListenerSet. A listener that loses is refused, and has no effect on any other.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.gateways.plans.gateway_tls import FrontendTls
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    ConditionValue,
    Fact,
    ParsedResource,
    PlanInputs,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.listeners import (
    Listener,
    TakenPorts,
    allowed_namespaces,
    allows_namespace,
    evaluate_listeners,
)
from orchestra.objects.network.gateways import GROUP

# The limits for a Gateway together with its ListenerSets. Every change of one of them plans all listeners
# again, and every port is a port of the Gateway's Service.
LISTENERS_MAX: Final = 1024
PORTS_MAX: Final = 100


class ListenerSetPlan(NamedTuple):
    """The plan of a ListenerSet whose Gateway Orchestra serves."""

    resource: ParsedResource
    # All of its listeners, including the refused ones. It is empty if there is a `refusal`.
    listeners: Sequence[Listener] = ()
    # The false condition Accepted if the Gateway does not take the ListenerSet at all.
    refusal: ConditionValue | None = None

    @property
    def accepted(self) -> ConditionValue:
        """Its condition Accepted, which is true if at least one listener is valid."""
        if self.refusal is not None:
            return self.refusal
        problems = {each.name: problem for each in self.listeners if (problem := _why_invalid(each))}
        if not problems:
            return ConditionValue(True, "Accepted", "The ListenerSet is attached")
        message = f"These listeners are not valid: {', '.join(problems)}. {next(iter(problems.values()))}"
        return ConditionValue(len(problems) < len(self.listeners), "ListenersNotValid", message)


def _why_invalid(listener: Listener) -> str:
    if not listener.accepted.is_true:
        return listener.accepted.message
    error = listener.certificate_error
    # "Pending" means that Orchestra is about to issue the certificate.
    return error.message if error is not None and error.reason != "Pending" else ""


def parent_of(listener_set: ParsedResource) -> ResourceRef | None:
    """Returns the Gateway that a ListenerSet names, or None if its parent is of another kind."""
    parent = listener_set.spec["parentRef"]
    if (parent.get("group", GROUP), parent.get("kind", GATEWAY)) != (GROUP, GATEWAY):
        return None
    return ResourceRef(GATEWAY, parent.get("namespace") or listener_set.ref.namespace, parent["name"])


def child_fact(gateway: ResourceRef) -> Fact:
    """Returns the fact that each ListenerSet provides for the Gateway that it names."""
    return "ListenerSet of", gateway


def refuse_listener_sets(listener_sets: Iterable[ParsedResource]) -> dict[ResourceRef, ListenerSetPlan]:
    """Returns the plans of the ListenerSets of a Gateway that is not accepted."""
    refusal = ConditionValue(False, "ParentNotAccepted", "The Gateway is not accepted: see its status")
    return {each.ref: ListenerSetPlan(each, refusal=refusal) for each in listener_sets}


def attach_listener_sets(
    gateway: ParsedResource,
    listeners: list[Listener],
    listener_sets: Iterable[ParsedResource],
    frontend: FrontendTls,
    inputs: PlanInputs,
    why_unavailable: Callable[[Listener], str],
) -> dict[ResourceRef, ListenerSetPlan]:
    """Plans a Gateway's ListenerSets, and appends their listeners to `listeners` unless they conflict.

    why_unavailable: returns why the Gateway cannot offer a listener's port for its hostname, or "".
    """
    plans = {}
    taken = TakenPorts(listeners)
    why_not_allowed = _namespace_check(gateway, inputs)
    for resource in sorted(listener_sets, key=lambda each: (each.created, each.ref)):
        refusal = None
        if why := why_not_allowed(resource.ref.namespace):
            refusal = ConditionValue(False, "NotAllowed", why)
        elif len(listeners) + len(resource.spec["listeners"]) > LISTENERS_MAX:
            message = f"The Gateway would have more than {LISTENERS_MAX} listeners"
            refusal = ConditionValue(False, "TooManyListeners", message)
        if refusal is not None:
            plans[resource.ref] = ListenerSetPlan(resource, refusal=refusal)
            continue
        added = evaluate_listeners(resource, frontend, inputs)
        plans[resource.ref] = ListenerSetPlan(resource, added)
        for listener in added:
            if listener.is_supported and _fits(listener, taken, why_unavailable):
                taken.add(listener)
                listeners.append(listener)
    return plans


def _fits(listener: Listener, taken: TakenPorts, why_unavailable: Callable[[Listener], str]) -> bool:
    """Whether a ListenerSet's listener can join the Gateway. If not, its conditions are set to say why."""
    if taken.refuse_if_conflicting(listener):
        return False
    if why := why_unavailable(listener):
        listener.accepted = ConditionValue(False, "PortUnavailable", why)
        return False
    if taken.count_with(listener) > PORTS_MAX:
        message = f"The Gateway would have more than {PORTS_MAX} ports"
        listener.accepted = ConditionValue(False, "PortUnavailable", message)
        return False
    return True


def _namespace_check(gateway: ParsedResource, inputs: PlanInputs) -> Callable[[str], str]:
    """Returns a function that says why `spec.allowedListeners` excludes a namespace, or returns ""."""
    try:
        allowed = allowed_namespaces(gateway.spec.get("allowedListeners", {}), default="None")
    except BadRequest as error:
        problem = f"The selector of the Gateway's allowedListeners is not valid: {error.message}"
        return lambda namespace: problem

    def why_not_allowed(namespace: str) -> str:
        if allows_namespace(allowed, gateway.ref.namespace, namespace, inputs):
            return ""
        return (
            f'The Gateway\'s spec.allowedListeners does not allow ListenerSets of the namespace "{namespace}"'
        )

    return why_not_allowed
