"""Judges the listeners of a Gateway."""

from collections.abc import Sequence
from dataclasses import field
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import BadRequest
from orchestra.base.records import dataclass
from orchestra.control.edge.gateways.plans.inputs import (
    RESOLVED,
    ROUTE_KINDS,
    Facts,
    Given,
    Json,
    Ref,
    Unresolved,
    Verdict,
)
from orchestra.objects.codec import decode
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.network.https import asked_issuer
from orchestra.objects.selectors import NOTHING, Selector, selector_from
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.control.edge.tls_secrets import CheckedCertificate

_PROTOCOLS: Final = ("HTTP", "HTTPS")
# Each route's plan evaluates the selector.
_SELECTOR_LENGTH_MAX: Final = 16 * 1024
_ACCEPTED: Final = Verdict(True, "Accepted", "The listener is valid")
_NO_CONFLICT: Final = Verdict(False, "NoConflicts", "The listener is distinct from the others")


@dataclass(slots=True)
class Listener:
    """A judged listener. Two are equal if routes attach to them alike."""

    name: str
    port: int
    protocol: str
    hostname: str
    # The kinds of routes that may attach.
    kinds: tuple[str, ...] = ()
    # The namespaces whose routes may attach: "Same", "All", or a selector of their labels.
    namespaces: str | Selector = NOTHING
    # The fronts at which its routes are served.
    fronts: tuple[str, ...] = ()
    accepted: Verdict = field(default=_ACCEPTED, compare=False)
    conflicted: Verdict = field(default=_NO_CONFLICT, compare=False)
    resolved: Verdict = field(default=RESOLVED, compare=False)
    certificates: Sequence["CheckedCertificate"] = field(default=(), compare=False)
    # The condition Programmed of an accepted listener that lacks a certificate.
    uncertified: Verdict | None = field(default=None, compare=False)

    @property
    def has_tls(self) -> bool:
        """Whether the proxy terminates TLS for it."""
        return self.protocol == "HTTPS"


def judge_listeners(gateway: Given, facts: Facts) -> list[Listener]:
    """The Gateway's listeners in their order, still without fronts."""
    listeners = [_judge(gateway, given, facts) for given in gateway.spec["listeners"]]
    known = [each for each in listeners if each.protocol in _PROTOCOLS]
    for listener in known:
        for other in (each for each in known if each.port == listener.port and each is not listener):
            if other.protocol != listener.protocol:
                reason = "ProtocolConflict"
                what = f"with the protocol {other.protocol}"
            elif other.hostname == listener.hostname:
                reason = "HostnameConflict"
                what = "with the same hostname"
            else:
                continue
            message = f'The listener "{other.name}" has port {other.port} too, {what}'
            listener.conflicted = Verdict(True, reason, message)
            listener.accepted = Verdict(False, reason, message)
    return listeners


def secrets_of(gateway: Given, listener: Json) -> list[Ref]:
    """A listener's certificateRefs. The kind of one outside the core group has that group as its suffix."""
    return [
        Ref(
            ".".join(filter(None, (each.get("kind", "Secret"), each.get("group")))),
            each.get("namespace") or gateway.ref.namespace,
            each["name"],
        )
        for each in listener.get("tls", {}).get("certificateRefs", ())
    ]


def _judge(gateway: Given, given: Json, facts: Facts) -> Listener:
    listener = Listener(given["name"], given["port"], given["protocol"], given.get("hostname", ""))
    if listener.protocol not in _PROTOCOLS:
        message = f"The protocol {listener.protocol} is not supported: only HTTP and HTTPS are"
        listener.accepted = Verdict(False, "UnsupportedProtocol", message)
        return listener
    _allow_routes(listener, given.get("allowedRoutes", {}))
    if not listener.has_tls:
        return listener
    if given.get("tls", {}).get("mode", "Terminate") != "Terminate":
        listener.accepted = Verdict(False, "UnsupportedValue", "An HTTPS listener has to terminate TLS")
    elif _checks_clients(gateway.spec, given):
        message = "The proxy cannot check clients' certificates, so it does not serve this listener"
        listener.accepted = Verdict(False, "UnsupportedValue", message)
    _certify(listener, gateway, secrets_of(gateway, given), facts)
    return listener


def _allow_routes(listener: Listener, allowed: Json) -> None:
    asked = [(each.get("group", GROUP), each["kind"]) for each in allowed.get("kinds", ())]
    listener.kinds = tuple(kind for kind in ROUTE_KINDS if not asked or (GROUP, kind) in asked)
    for group, kind in asked:
        if group != GROUP or kind not in ROUTE_KINDS:
            message = (
                f'The kind {kind} of the group "{group}" cannot attach: only HTTPRoute and GRPCRoute can'
            )
            listener.resolved = Verdict(False, "InvalidRouteKinds", message)
    namespaces = allowed.get("namespaces", {})
    if (origin := namespaces.get("from", "Same")) != "Selector":
        listener.namespaces = origin
        return
    try:
        if (selector := namespaces.get("selector")) is None:
            raise BadRequest("it is missing")
        if len(str(selector)) > _SELECTOR_LENGTH_MAX:
            raise BadRequest(f"it has more than {_SELECTOR_LENGTH_MAX} characters")
        listener.namespaces = selector_from(decode(meta.LabelSelector, selector).message)
    except BadRequest as error:
        message = f"The selector of allowedRoutes is not valid: {error.message}"
        listener.accepted = Verdict(False, "UnsupportedValue", message)


def _checks_clients(spec: Json, listener: Json) -> bool:
    """The experimental channel had `frontendValidation` until release 1.3."""
    frontend = spec.get("tls", {}).get("frontend", {})
    of_port = (each["tls"] for each in frontend.get("perPort", ()) if each["port"] == listener["port"])
    settings = next(of_port, frontend.get("default", {}))
    return "validation" in settings or "frontendValidation" in listener.get("tls", {})


def _certify(listener: Listener, gateway: Given, secrets: Sequence[Ref], facts: Facts) -> None:
    """Gives a listener its certificates if all of them are usable."""
    certificates = []
    reason = "Invalid"
    try:
        if not secrets:
            raise Unresolved("InvalidCertificateRef", "An HTTPS listener needs tls.certificateRefs")
        for secret in secrets:
            facts.check_grant(gateway.ref, secret)
            if secret.kind != "Secret":
                raise Unresolved("InvalidCertificateRef", f"A certificate is a Secret, not a {secret.kind}")
            found = facts.certificate(secret.namespace, secret.name)
            is_ordered = bool(asked_issuer(gateway.metadata.annotations))
            if found is None and is_ordered and secret.namespace == gateway.ref.namespace:
                reason = "Pending"
                found = f'The certificate for the Secret "{secret.name}" is not issued yet: see the events'
            elif found is None:
                found = f'The Secret "{secret.name}" does not exist in the namespace "{secret.namespace}"'
            if isinstance(found, str):
                raise Unresolved("InvalidCertificateRef", found)
            certificates.append(found)
    except Unresolved as error:
        listener.resolved, listener.uncertified = error.verdict, error.verdict._replace(reason=reason)
    else:
        listener.certificates = certificates
