"""BackendTLSPolicies: they make the proxy connect to a Service with TLS, and verify its certificate.

Of the policies for one port of a Service, one with the port's `sectionName` wins over one for the whole
Service, and otherwise the oldest wins.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from orchestra.features.ingress.control.gateways.plans.authorities import resolve_authorities
from orchestra.features.ingress.control.gateways.plans.inputs import (
    RESOLVED,
    TLS_POLICY,
    ConditionValue,
    Fact,
    Json,
    ParsedResource,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.pb import routes_v1_pb2 as routes


class PolicyTarget(NamedTuple):
    """A Service that a policy names, in the policy's own namespace."""

    service: str
    # The name of one of its ports, or "" for all.
    section: str


class TlsPolicyPlan(NamedTuple):
    resource: ParsedResource
    targets: list[PolicyTarget]
    # The settings for the proxies, or None if the policy is invalid. Its backends then get no requests.
    tls: routes.BackendTls | None
    # Its conditions. `accepted` does not consider conflicts with other policies: see `policy_conflict`.
    accepted: ConditionValue
    resolved: ConditionValue

    @property
    def age(self) -> tuple[int, ResourceRef]:
        """A key that sorts policies from the oldest."""
        return self.resource.created, self.resource.ref

    def facts(self) -> list[Fact]:
        """Returns the facts by which routes find this policy."""
        return [_service_fact(self.resource.ref.namespace, target.service) for target in self.targets]


def _service_fact(namespace: str, service: str) -> Fact:
    return TLS_POLICY, "for Service", namespace, service


def plan_tls_policy(policy: ParsedResource, inputs: PlanInputs) -> TlsPolicyPlan:
    targets = [
        PolicyTarget(each["name"], each.get("sectionName", ""))
        for each in policy.spec["targetRefs"]
        if (each["group"], each["kind"]) == ("", "Service")
    ]
    validation = policy.spec.get("validation", {})
    tls = routes.BackendTls(server_name=validation.get("hostname", ""))
    resolved = RESOLVED
    if well_known := validation.get("wellKnownCACertificates"):
        tls.system_authorities = True
    else:
        authorities = resolve_authorities(
            policy.ref, validation.get("caCertificateRefs", ()), inputs, "InvalidKind"
        )
        resolved = authorities.resolved
        if not authorities.pem:
            return TlsPolicyPlan(policy, targets, None, authorities.refusal(), resolved)
        tls.authorities = authorities.pem
    alt_names = validation.get("subjectAltNames", ())
    hostnames = [each["hostname"] for each in alt_names if each["type"] == "Hostname"]
    tls.subject_alt_names.extend(each for each in hostnames if not each.startswith("*"))
    problem = ""
    if well_known and well_known != "System":
        problem = 'The only supported value of wellKnownCACertificates is "System"'
    elif alt_names and not tls.subject_alt_names:
        problem = (
            "The proxy can verify neither a URI nor a wildcard: add an exact Hostname to subjectAltNames"
        )
    if problem:
        return TlsPolicyPlan(policy, targets, None, ConditionValue(False, "Invalid", problem), resolved)
    accepted = _missing_port(policy.ref, targets, inputs) or _accepted_condition(tls, alt_names)
    return TlsPolicyPlan(policy, targets, tls, accepted, resolved)


def _missing_port(
    policy: ResourceRef, targets: Iterable[PolicyTarget], inputs: PlanInputs
) -> ConditionValue | None:
    """Returns the false condition Accepted if a `sectionName` is not a port of its Service."""
    for name, section in targets:
        service = inputs.service(policy.namespace, name) if section else None
        if service is not None and all(port.name != section for port in service.spec.ports):
            return ConditionValue(False, "TargetNotFound", f'The Service "{name}" has no port "{section}"')
    return None


def _accepted_condition(tls: routes.BackendTls, alt_names: list[Json]) -> ConditionValue:
    message = "The proxy verifies the backends' certificates"
    names = tls.subject_alt_names
    verified = names[0] if names and tls.server_name not in names else tls.server_name
    if len(alt_names) > 1 or verified != tls.server_name:
        # HAProxy verifies exactly the name that it sends.
        message += f", but only for the name {verified}, which it also sends as the server name"
    return ConditionValue(True, "Accepted", message)


def policy_conflict(
    plan: TlsPolicyPlan, providers_of: Callable[[Fact], Iterable[TlsPolicyPlan]]
) -> ConditionValue | None:
    """Returns the false condition Accepted if an older policy has one of this policy's targets."""
    for target, fact in zip(plan.targets, plan.facts(), strict=True):
        for other in providers_of(fact):
            if target in other.targets and other.age < plan.age:
                message = (
                    f'The older policy "{other.resource.ref.name}" has the Service "{target.service}" too'
                )
                return ConditionValue(False, "Conflicted", message)
    return None


class BackendSecurity:
    """Applies the policies to the backends of one route.

    client_certificate: the PEM of the certificate and key with which the route's Gateway identifies itself.
    """

    def __init__(
        self,
        inputs: PlanInputs,
        policies: Mapping[ResourceRef, TlsPolicyPlan],
        client_certificate: bytes = b"",
    ) -> None:
        self._inputs = inputs
        self._policies = policies
        self._client_certificate = client_certificate
        # All policies that name one of the route's Services, as an ordered set. Each of them reports the
        # route's Gateways in its status, even if it has lost against another.
        self.relevant: dict[ResourceRef, None] = {}

    def presenting(self, client_certificate: bytes) -> "BackendSecurity":
        """Returns an instance for a Gateway with this client certificate. It adds to the same `relevant`."""
        other = BackendSecurity(self._inputs, self._policies, client_certificate)
        other.relevant = self.relevant
        return other

    def apply(self, backend: routes.Backend, port_name: str) -> None:
        """Sets a backend's `protocol` and `tls` if it has a policy.

        Raises: UnresolvedReference if that policy is invalid.
        """
        refs = dict.fromkeys(self._inputs.providers_of(_service_fact(backend.namespace, backend.service)))
        self.relevant |= refs
        for ref in refs:
            self._inputs.dependencies[ref] = None
        plans = sorted((self._policies[ref] for ref in refs), key=lambda plan: plan.age)
        targets = (PolicyTarget(backend.service, port_name), PolicyTarget(backend.service, ""))
        winner = next((plan for target in targets for plan in plans if target in plan.targets), None)
        if winner is None:
            return
        if winner.tls is None:
            message = (
                f'The BackendTLSPolicy "{winner.resource.ref.name}" of the Service "{backend.service}" '
                f"is not valid, so its requests get 500. {winner.accepted.message}"
            )
            raise UnresolvedReference("InvalidBackendTLSPolicy", message)
        backend.protocol = routes.Backend.HTTPS
        backend.tls.CopyFrom(winner.tls)
        backend.tls.client_certificate = self._client_certificate
