"""Validates the listeners of a Gateway or a ListenerSet, and resolves their certificates and allowedRoutes.

A listener's "owner" is the Gateway or the ListenerSet that declares it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.gateways.plans.gateway_tls import ClientValidation, FrontendTls
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GRPC_ROUTE,
    HTTP_ROUTE,
    RESOLVED,
    TCP_ROUTE,
    TLS_ROUTE,
    UDP_ROUTE,
    ConditionValue,
    Json,
    ParsedResource,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.features.ingress.model.https import requested_issuer
from orchestra.objects.codec import decode
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.selectors import NOTHING, Selector, selector_from
from orchestra.pb import meta
from orchestra.pb import routes_v1_pb2 as routes

if TYPE_CHECKING:
    from orchestra.features.ingress.control.tls_secrets import CheckedCertificate

# The supported protocols, each with the kinds of routes that can attach to its listeners.
_PROTOCOLS: Final = {
    "HTTP": (HTTP_ROUTE, GRPC_ROUTE),
    "HTTPS": (HTTP_ROUTE, GRPC_ROUTE),
    "TLS": (TLS_ROUTE,),
    "TCP": (TCP_ROUTE,),
    "UDP": (UDP_ROUTE,),
}
# The most characters in a namespace selector. A long one is costly, since it is evaluated for each route.
_SELECTOR_LENGTH_MAX: Final = 16 * 1024
_ACCEPTED: Final = ConditionValue(True, "Accepted", "The listener is valid")
_NO_CONFLICT: Final = ConditionValue(False, "NoConflicts", "The listener is distinct from the others")


@dataclass(slots=True)
class Listener:
    """A validated listener.

    `==` ignores certificates and most conditions, because it decides whether the attached routes are
    recomputed.
    """

    owner: ResourceRef
    name: str
    port: int
    protocol: str
    hostname: str
    # The kinds of routes that may attach.
    kinds: tuple[str, ...] = ()
    # The namespaces whose routes may attach: "Same", "All", or a label selector. NOTHING matches none.
    namespaces: str | Selector = NOTHING
    # The names of the fronts that serve its routes. An HTTPS listener without a usable certificate has none.
    fronts: tuple[str, ...] = ()
    # Whether it has the protocol TLS, and forwards connections without decrypting them.
    is_passthrough: bool = False
    # For an HTTPS listener that asks clients for certificates, the settings with their id.
    client_certificates: routes.ClientCertificates | None = None
    # Its conditions Accepted, Conflicted and ResolvedRefs. The defaults are those of a valid listener.
    accepted: ConditionValue = field(default=_ACCEPTED, compare=False)
    conflicted: ConditionValue = _NO_CONFLICT
    resolved: ConditionValue = field(default=RESOLVED, compare=False)
    certificates: Sequence["CheckedCertificate"] = field(default=(), compare=False)
    # Set only if an HTTPS listener lacks a usable certificate. It is reported as Programmed=False.
    certificate_error: ConditionValue | None = field(default=None, compare=False)

    @property
    def is_supported(self) -> bool:
        """Whether Orchestra knows its protocol."""
        return self.protocol in _PROTOCOLS

    @property
    def has_tls(self) -> bool:
        """Whether the proxy terminates TLS for it."""
        return self.is_on_tls_port and not self.is_passthrough

    @property
    def is_on_tls_port(self) -> bool:
        """Whether its clients speak TLS. Server names tell such listeners apart, so they can share a port."""
        return self.protocol in ("HTTPS", "TLS")

    @property
    def has_streams(self) -> bool:
        """Whether the proxy forwards whole connections for it, and not HTTP requests."""
        return self.protocol in ("TLS", "TCP")

    @property
    def is_udp(self) -> bool:
        """Whether it has a UDP port. Such a listener has no fronts, because the proxy is not involved."""
        return self.protocol == "UDP"


class TakenPorts:
    """The ports and hostnames that listeners have, which others cannot have too."""

    def __init__(self, listeners: Iterable[Listener] = ()) -> None:
        # By port, and by whether that is a UDP port: a listener of each protocol, and one of each hostname.
        self._by_protocol: dict[tuple[int, bool], dict[str, Listener]] = {}
        self._by_hostname: dict[tuple[int, bool, str], Listener] = {}
        for listener in listeners:
            if listener.is_supported:
                self.add(listener)

    def add(self, listener: Listener) -> None:
        port = listener.port, listener.is_udp
        self._by_protocol.setdefault(port, {}).setdefault(listener.protocol, listener)
        self._by_hostname.setdefault((*port, listener.hostname), listener)

    def count_with(self, listener: Listener) -> int:
        """Returns how many ports would be taken with this listener."""
        return len(self._by_protocol) + ((listener.port, listener.is_udp) not in self._by_protocol)

    def refuse_if_conflicting(self, listener: Listener) -> bool:
        """Sets a listener's conditions if it conflicts with a recorded one, and returns whether it does."""
        port = listener.port, listener.is_udp
        for other in self._by_protocol.get(port, {}).values():
            if other.protocol != listener.protocol and not (other.is_on_tls_port and listener.is_on_tls_port):
                _set_conflict(listener, other, "ProtocolConflict", f"with the protocol {other.protocol}")
                return True
        if (namesake := self._by_hostname.get((*port, listener.hostname))) is not None:
            _set_conflict(listener, namesake, "HostnameConflict", "with the same hostname")
            return True
        return False


def _set_conflict(listener: Listener, other: Listener, reason: str, what: str) -> None:
    # The owner of a ListenerSet may have no right to read the other objects, so they are not named.
    subject = (
        f'The listener "{other.name}"'
        if other.owner == listener.owner
        else "An earlier listener of the Gateway"
    )
    message = f"{subject} has port {other.port} too, {what}"
    listener.conflicted = ConditionValue(True, reason, message)
    listener.accepted = ConditionValue(False, reason, message)


def evaluate_listeners(owner: ParsedResource, frontend: FrontendTls, inputs: PlanInputs) -> list[Listener]:
    """Returns a Gateway's or a ListenerSet's listeners in order. The caller fills in their `fronts`."""
    return [_evaluate_listener(owner, each, frontend, inputs) for each in owner.spec["listeners"]]


def refuse_conflicting(listeners: Sequence[Listener]) -> None:
    """Refuses those of a Gateway's own listeners that conflict with each other. None of them wins."""
    supported = [each for each in listeners if each.is_supported]
    # Compare each listener with the earlier ones, and then with the later ones.
    for ordered in (supported, supported[::-1]):
        taken = TakenPorts()
        for listener in ordered:
            taken.refuse_if_conflicting(listener)
            taken.add(listener)


def secrets_of(owner: ParsedResource, listener: Json) -> list[ResourceRef]:
    """Returns a listener's certificateRefs."""
    references = listener.get("tls", {}).get("certificateRefs", ())
    return [ResourceRef.named_by(each, owner.ref.namespace, default_kind="Secret") for each in references]


def _evaluate_listener(
    owner: ParsedResource, listener_spec: Json, frontend: FrontendTls, inputs: PlanInputs
) -> Listener:
    listener = Listener(
        owner.ref,
        listener_spec["name"],
        listener_spec["port"],
        listener_spec["protocol"],
        listener_spec.get("hostname", ""),
    )
    if not listener.is_supported:
        message = f"The protocol {listener.protocol} is not supported: only {', '.join(_PROTOCOLS)} are"
        listener.accepted = ConditionValue(False, "UnsupportedProtocol", message)
        return listener
    _allow_routes(listener, listener_spec.get("allowedRoutes", {}))
    terminates_tls = listener_spec.get("tls", {}).get("mode", "Terminate") == "Terminate"
    listener.is_passthrough = listener.protocol == "TLS" and not terminates_tls
    if not listener.has_tls:
        return listener
    if not terminates_tls:
        listener.accepted = ConditionValue(
            False, "UnsupportedValue", "An HTTPS listener has to terminate TLS"
        )
    elif (validation := frontend.validation(listener_spec)) is not None:
        _validate_clients(listener, validation)
    _resolve_certificates(listener, owner, secrets_of(owner, listener_spec), inputs)
    return listener


def _validate_clients(listener: Listener, validation: ClientValidation) -> None:
    """Sets a listener's `client_certificates`, or refuses the listener if it cannot check them."""
    if not validation.authorities.resolved.is_true:
        listener.resolved = validation.authorities.resolved
    if listener.protocol != "HTTPS":
        message = "Only HTTPS listeners can check clients: exempt this port in spec.tls.frontend.perPort"
        listener.accepted = ConditionValue(False, "UnsupportedValue", message)
    elif validation.settings is None:
        listener.accepted = validation.authorities.refusal()
    else:
        listener.client_certificates = validation.settings


def _allow_routes(listener: Listener, allowed: Json) -> None:
    """Sets a listener's `kinds` and `namespaces` from its allowedRoutes."""
    supported_kinds = _PROTOCOLS[listener.protocol]
    requested_kinds = [(each.get("group", GROUP), each["kind"]) for each in allowed.get("kinds", ())]
    listener.kinds = tuple(
        kind for kind in supported_kinds if not requested_kinds or (GROUP, kind) in requested_kinds
    )
    for group, kind in requested_kinds:
        if group != GROUP or kind not in supported_kinds:
            allowed_kinds = " and ".join(supported_kinds)
            message = f'The kind {kind} of the group "{group}" cannot attach: only {allowed_kinds} can'
            listener.resolved = ConditionValue(False, "InvalidRouteKinds", message)
    try:
        listener.namespaces = allowed_namespaces(allowed, default="Same")
    except BadRequest as error:
        message = f"The selector of allowedRoutes is not valid: {error.message}"
        listener.accepted = ConditionValue(False, "UnsupportedValue", message)


def allowed_namespaces(allowed: Json, default: str) -> str | Selector:
    """Parses an allowedRoutes or an allowedListeners into "Same", "All", "None" or a label selector.

    Raises: BadRequest for an invalid selector.
    """
    namespaces = allowed.get("namespaces", {})
    origin: str = namespaces.get("from", default)
    if origin != "Selector":
        return origin
    if (selector := namespaces.get("selector")) is None:
        raise BadRequest("it is missing")
    if len(str(selector)) > _SELECTOR_LENGTH_MAX:
        raise BadRequest(f"it has more than {_SELECTOR_LENGTH_MAX} characters")
    return selector_from(decode(meta.LabelSelector, selector).message)


def allows_namespace(allowed: str | Selector, own_namespace: str, namespace: str, inputs: PlanInputs) -> bool:
    """Whether a result of `allowed_namespaces`, from an object in `own_namespace`, includes a namespace."""
    if isinstance(allowed, str):
        return allowed == "All" or (allowed == "Same" and namespace == own_namespace)
    return allowed.matches(inputs.namespace_labels(namespace))


def _resolve_certificates(
    listener: Listener, owner: ParsedResource, secrets: Sequence[ResourceRef], inputs: PlanInputs
) -> None:
    """Sets a listener's `certificates` if all are usable, and else `resolved` and `certificate_error`."""
    certificates = []
    # The reason for the condition Programmed, if a certificate turns out to be unusable.
    reason = "Invalid"
    try:
        if not secrets:
            raise UnresolvedReference(
                "InvalidCertificateRef", "A listener that terminates TLS needs tls.certificateRefs"
            )
        for secret in secrets:
            inputs.check_grant(owner.ref, secret)
            if secret.kind != "Secret":
                raise UnresolvedReference(
                    "InvalidCertificateRef", f"A certificate is a Secret, not a {secret.kind}"
                )
            found = inputs.certificate(secret.namespace, secret.name)
            # The owner's annotations can ask Orchestra to issue the certificate and to create the Secret.
            is_issued_by_orchestra = bool(requested_issuer(owner.metadata.annotations))
            if found is None and is_issued_by_orchestra and secret.namespace == owner.ref.namespace:
                reason = "Pending"
                found = f'The certificate for the Secret "{secret.name}" is not issued yet: see the events'
            elif found is None:
                found = f'The Secret "{secret.name}" does not exist in the namespace "{secret.namespace}"'
            if isinstance(found, str):
                raise UnresolvedReference("InvalidCertificateRef", found)
            certificates.append(found)
    except UnresolvedReference as error:
        listener.resolved = error.condition
        listener.certificate_error = error.condition._replace(reason=reason)
    else:
        listener.certificates = certificates
