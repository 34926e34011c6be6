"""Evaluates a Gateway's `spec.tls`: how it validates clients, and which certificate it shows to backends.

`spec.tls.frontend` says which certificates clients need on each port, and applies to the listeners of the
Gateway's ListenerSets too. `spec.tls.backend` names the client certificate that the proxy presents to
backends with a BackendTLSPolicy.
"""

from typing import NamedTuple

from orchestra.features.ingress.control.gateways.plans.authorities import Authorities, resolve_authorities
from orchestra.features.ingress.control.gateways.plans.inputs import (
    RESOLVED,
    ConditionValue,
    Json,
    ParsedResource,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.features.ingress.model import client_certificates
from orchestra.pb import routes_v1_pb2 as routes


class ClientValidation(NamedTuple):
    """How a listener checks the certificates of its clients."""

    authorities: Authorities
    # The settings for the proxies, or None if no authority is valid.
    settings: routes.ClientCertificates | None


class FrontendTls:
    """The validation of clients for all listeners of one Gateway. It resolves each port's references once."""

    def __init__(self, gateway: ParsedResource, inputs: PlanInputs) -> None:
        self._gateway = gateway.ref
        self._inputs = inputs
        frontend = gateway.spec.get("tls", {}).get("frontend", {})
        # The `validation` of each port, which may be None. The key 0 stands for all other ports.
        self._specs: dict[int, Json | None] = {0: frontend.get("default", {}).get("validation")}
        self._specs |= {each["port"]: each["tls"].get("validation") for each in frontend.get("perPort", ())}
        self._results: dict[int, ClientValidation] = {}

    def validation(self, listener_spec: Json) -> ClientValidation | None:
        """Returns how a listener checks its clients, or None if it does not ask them for certificates."""
        # Up to Gateway API 1.3, the experimental channel had this field in place of `spec.tls.frontend`.
        if (own := listener_spec.get("tls", {}).get("frontendValidation")) is not None:
            return self._evaluate(own)
        key = listener_spec["port"] if listener_spec["port"] in self._specs else 0
        if (spec := self._specs[key]) is None:
            return None
        if key not in self._results:
            self._results[key] = self._evaluate(spec)
        return self._results[key]

    def insecure_mode(self) -> ConditionValue | None:
        """Returns the Gateway's condition InsecureFrontendValidationMode, or None if it should have none."""
        if not any(spec and _is_insecure(spec) for spec in self._specs.values()):
            return None
        message = "With AllowInsecureFallback, clients without a valid certificate are served too"
        return ConditionValue(True, "ConfigurationChanged", message)

    def _evaluate(self, spec: Json) -> ClientValidation:
        references = spec.get("caCertificateRefs", ())
        authorities = resolve_authorities(self._gateway, references, self._inputs, "InvalidCACertificateKind")
        if not authorities.pem:
            return ClientValidation(authorities, None)
        modes = routes.ClientCertificates
        mode = modes.UNCHECKED if _is_insecure(spec) else modes.REQUIRED_IN_HANDSHAKE
        settings = routes.ClientCertificates(mode=mode, authorities=authorities.pem)
        client_certificates.set_id(settings)
        return ClientValidation(authorities, settings)


def _is_insecure(validation: Json) -> bool:
    return validation.get("mode") == "AllowInsecureFallback"


class BackendIdentity(NamedTuple):
    """The client certificate with which a Gateway connects to backends."""

    # The certificate chain and its key, as PEM. It is empty if the Gateway has no usable certificate.
    pem: bytes = b""
    # The Gateway's condition ResolvedRefs, or None if it names no certificate.
    resolved: ConditionValue | None = None


def backend_identity(gateway: ParsedResource, inputs: PlanInputs) -> BackendIdentity:
    """Resolves `spec.tls.backend.clientCertificateRef`."""
    reference = gateway.spec.get("tls", {}).get("backend", {}).get("clientCertificateRef")
    if reference is None:
        return BackendIdentity()
    secret = ResourceRef.named_by(reference, gateway.ref.namespace, default_kind="Secret")
    try:
        inputs.check_grant(gateway.ref, secret)
    except UnresolvedReference as error:
        return BackendIdentity(resolved=error.condition)
    found = (
        inputs.certificate(secret.namespace, secret.name)
        if secret.kind == "Secret"
        else f"A certificate is a Secret, not a {secret.kind}"
    )
    if found is None:
        found = f'The Secret "{secret.name}" does not exist in the namespace "{secret.namespace}"'
    if isinstance(found, str):
        return BackendIdentity(resolved=ConditionValue(False, "InvalidClientCertificateRef", found))
    return BackendIdentity(found.certificate.pem, RESOLVED)
