"""The strategy for ServiceCIDR."""

from collections.abc import Callable

from orchestra.objects.exposure import policy
from orchestra.objects.network import ranges, sites
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import networking

DOCS = {
    "ServiceCIDR": {
        "": "An address range from which services get their cluster IPs. The default ServiceCIDR, named "
        "kubernetes, also holds the pod range, the DNS domain and the load balancer pool in its annotations.",
        "spec": "The range.",
        "status": "Whether the range is in use.",
    },
    "ServiceCIDRSpec": {"": "The range.", "cidrs": "One range, or an IPv4 and an IPv6 range."},
}
# Unlike Kubernetes, Orchestra keeps the cluster's other network settings in annotations of the default
# ServiceCIDR. This maps each annotation to a parser that raises ValueError for an invalid value.
_ANNOTATIONS: dict[str, Callable[[str], object]] = {
    ranges.POD_CIDRS: lambda text: ranges.parse_pod_cidrs(ranges.split(text)),
    ranges.POD_CIDR_LIMITS: lambda text: (
        ranges.parse_pod_cidrs(ranges.split(text)) if ranges.split(text) else None
    ),
    ranges.DOMAIN: ranges.parse_domain,
    ranges.POOL: ranges.parse_pool,
    ranges.FORMER_POOL: ranges.parse_pool,
    ranges.ENCRYPTION: lambda text: sites.parse_encryption(text or sites.OFF),
    ranges.MESH_CIDR: lambda text: ranges.parse_mesh_cidr(text) if text else None,
    ranges.API_FAMILY: ranges.parse_api_family,
    **policy.ANNOTATIONS,
}


class ServiceCIDRStrategy(Strategy[networking.ServiceCIDR]):
    """Existing ranges are immutable, except in the default ServiceCIDR, which cannot be deleted and
    recreated.
    """

    metadata_writable_via_status = ()
    has_generation = False
    columns = ("NAME", "CIDRS", "AGE")
    docs = DOCS

    def prepare_create(self, obj: networking.ServiceCIDR, now_ns: int) -> None:
        obj.status.conditions.add(
            type="Ready",
            status="True",
            reason="Ready",
            message="Services get addresses of this range",
            lastTransitionTime=time_from_ns(now_ns),
        )

    def prepare_update(self, new: networking.ServiceCIDR, old: networking.ServiceCIDR, now_ns: int) -> None:
        """Restores omitted annotations of the default ServiceCIDR, and records a replaced pool.

        The pod ranges, the DNS domain, the API's IP family, the settings of the mesh and the default scope of
        exposure keep their old values if the update lacks them. If the update changes POOL, the old value is
        appended to FORMER_POOL.
        """
        for key in (ranges.POD_CIDRS, ranges.DOMAIN):
            if old.metadata.name == ranges.KUBERNETES and key not in new.metadata.annotations:
                new.metadata.annotations[key] = old.metadata.annotations.get(key, "")
        before = old.metadata.annotations
        after = new.metadata.annotations
        for key in (
            ranges.ENCRYPTION,
            ranges.MESH_CIDR,
            ranges.API_FAMILY,
            policy.DEFAULT_SCOPE,
            policy.INHERITED_UNTIL,
        ):
            if old.metadata.name == ranges.KUBERNETES and key in before and not after.get(key):
                after[key] = before[key]
        pool = before.get(ranges.POOL, "")
        if old.metadata.name == ranges.KUBERNETES and pool and pool != after.get(ranges.POOL):
            former = ranges.split(before.get(ranges.FORMER_POOL, "")) + ranges.split(pool)
            after[ranges.FORMER_POOL] = ",".join(dict.fromkeys(former))

    def validate(self, errors: FieldErrors, obj: networking.ServiceCIDR) -> None:
        try:
            ranges.parse_service_cidrs(obj.spec.cidrs)
        except ValueError as problem:
            errors.invalid("spec.cidrs", list(obj.spec.cidrs), str(problem))
        if obj.metadata.name != ranges.KUBERNETES:
            return
        for key, parse in _ANNOTATIONS.items():
            text = obj.metadata.annotations.get(key, "")
            try:
                parse(text)
            except ValueError as problem:
                errors.invalid(f"metadata.annotations[{key}]", text, str(problem))

    def validate_update(
        self, errors: FieldErrors, new: networking.ServiceCIDR, old: networking.ServiceCIDR
    ) -> None:
        before = old.spec.cidrs[:]
        if new.metadata.name != ranges.KUBERNETES and new.spec.cidrs[: len(before)] != before:
            errors.immutable("spec.cidrs", list(new.spec.cidrs))
        mesh = new.metadata.annotations.get(ranges.MESH_CIDR, "")
        is_encrypting = old.metadata.annotations.get(ranges.ENCRYPTION, sites.OFF) != sites.OFF
        if is_encrypting and old.metadata.annotations.get(ranges.MESH_CIDR, mesh) != mesh:
            why = "cannot change while nodes may use it: run `orchestra mesh encrypt off` first"
            errors.invalid(f"metadata.annotations[{ranges.MESH_CIDR}]", mesh, why)

    def table_row(self, obj: networking.ServiceCIDR, now_ns: int) -> list[str]:
        return [obj.metadata.name, ",".join(obj.spec.cidrs), age(obj.metadata, now_ns)]


STRATEGY = ServiceCIDRStrategy()
