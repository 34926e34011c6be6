"""Resolves the `caCertificateRefs` of the Gateway API to a bundle of trusted certificate authorities
(CAs).
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.features.ingress.control.gateways.plans.inputs import (
    RESOLVED,
    ConditionValue,
    Json,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.features.ingress.model.pem_bundles import certificates_in

# The Gateway API requires only ConfigMaps. Secrets work too, because cert-manager puts its CA there.
_KINDS: Final = ("ConfigMap", "Secret")


class Authorities(NamedTuple):
    # The certificates of all valid references, as PEM. It is empty if no reference is valid.
    pem: bytes
    # The condition ResolvedRefs, which describes the first invalid reference.
    resolved: ConditionValue

    def refusal(self) -> ConditionValue:
        """Returns the condition Accepted of an object that has no valid reference."""
        return ConditionValue(False, "NoValidCACertificate", self.resolved.message)


def resolve_authorities(
    source: ResourceRef, references: Iterable[Json], inputs: PlanInputs, invalid_kind_reason: str
) -> Authorities:
    """Resolves the references of the object `source`. The Gateway API's reason for a wrong kind varies."""
    bundles = []
    problems = []
    for reference in references:
        target = ResourceRef.named_by(reference, source.namespace, default_kind="ConfigMap")
        try:
            if target.kind not in _KINDS:
                message = f"A CA certificate is in a ConfigMap or a Secret, not in a {target.kind}"
                raise UnresolvedReference(invalid_kind_reason, message)
            inputs.check_grant(source, target)
            bundles.append(_certificates_of(target, inputs))
        except UnresolvedReference as error:
            problems.append(error.condition)
    if not bundles and not problems:
        problems.append(
            ConditionValue(False, "InvalidCACertificateRef", "There is no entry in caCertificateRefs")
        )
    return Authorities(b"".join(dict.fromkeys(bundles)), problems[0] if problems else RESOLVED)


def _certificates_of(target: ResourceRef, inputs: PlanInputs) -> bytes:
    """Returns the certificates in an object's `ca.crt`. Raises: UnresolvedReference."""
    subject = f'The {target.kind} "{target.name}"'
    data = inputs.ca_file(target)
    if data is None:
        problem = f'{subject} does not exist in the namespace "{target.namespace}"'
    elif not data:
        problem = f"{subject} has no ca.crt"
    else:
        try:
            return certificates_in(data)
        except ValueError as error:
            problem = f"{subject} is not usable: ca.crt {error}"
    raise UnresolvedReference("InvalidCACertificateRef", problem)
