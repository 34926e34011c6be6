"""The strategy for ClusterTrustBundle."""

from orchestra.objects import names
from orchestra.objects.pods.trust_bundles import BUNDLE_BYTES_MAX
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb.certificates import ClusterTrustBundle

DOCS = {
    "ClusterTrustBundle": {
        "": "A set of CA certificates. A pod in any namespace can mount them in a projected volume.",
        "spec": "The certificates, and their signer.",
    },
    "ClusterTrustBundleSpec": {
        "": "The certificates, and their signer.",
        "signerName": "Optional. If it is example.com/shop, the bundle's name must begin with "
        "`example.com:shop:`, and writing the bundle requires the permission `attest` on that signer.",
        "trustBundle": "The CA certificates, as PEM blocks of type CERTIFICATE.",
    },
}


class ClusterTrustBundleStrategy(Strategy[ClusterTrustBundle]):
    """A bundle with the signerName example.com/shop must have a name that begins with "example.com:shop:"."""

    update_requires_resource_version = True
    # `validate` restricts the name further.
    name_syntax = "path_segment"
    has_generation = False
    columns = ("NAME", "SIGNERNAME")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: ClusterTrustBundle) -> None:
        from orchestra.objects.certificate_requests import bundle_problem

        name = obj.metadata.name
        signer = obj.spec.signerName
        pem = obj.spec.trustBundle
        prefix = signer.replace("/", ":") + ":" if signer else ""
        if signer:
            errors.check("spec.signerName", signer, names.signer_name)
        if name.startswith(prefix):
            errors.check("metadata.name", name.removeprefix(prefix), names.dns_subdomain)
        else:
            errors.invalid("metadata.name", name, f'must begin with its signer, as "{prefix}"')
        if len(pem) > BUNDLE_BYTES_MAX:
            errors.too_long("spec.trustBundle", BUNDLE_BYTES_MAX)
        elif problem := bundle_problem(pem):
            errors.invalid("spec.trustBundle", f"{len(pem)} bytes", problem)

    def validate_update(self, errors: FieldErrors, new: ClusterTrustBundle, old: ClusterTrustBundle) -> None:
        if new.spec.signerName != old.spec.signerName:
            errors.immutable("spec.signerName", new.spec.signerName)

    def table_row(self, obj: ClusterTrustBundle, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.spec.signerName or "<none>"]


STRATEGY = ClusterTrustBundleStrategy()
