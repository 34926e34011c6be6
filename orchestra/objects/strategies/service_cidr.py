"""ServiceCIDR: a range that Services get their cluster IPs from."""

from collections.abc import Callable

from orchestra.objects.network import ranges
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import networking

DOCS = {
    "ServiceCIDR": {
        "": "A range that services get their cluster IPs from. The one named kubernetes also has the pod "
        "range, the DNS domain and the load balancer pool, in annotations.",
        "spec": "The range.",
        "status": "Whether the range is in use.",
    },
    "ServiceCIDRSpec": {"": "The range.", "cidrs": "One range, or an IPv4 and an IPv6 range."},
}
_ANNOTATIONS: dict[str, Callable[[str], object]] = {
    ranges.POD_CIDRS: lambda text: ranges.parse_pod_cidrs(ranges.split(text)),
    ranges.POD_CIDR_LIMITS: lambda text: ranges.split(text) and ranges.parse_pod_cidrs(ranges.split(text)),
    ranges.DOMAIN: ranges.parse_domain,
    ranges.POOL: ranges.parse_pool,
    ranges.FORMER_POOL: ranges.parse_pool,
}


class ServiceCIDRStrategy(Strategy[networking.ServiceCIDR]):
    """The rules of ServiceCIDRs. Only the default one may change its ranges, since it cannot be deleted."""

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
        for key in (ranges.POD_CIDRS, ranges.DOMAIN):
            if old.metadata.name == ranges.KUBERNETES and key not in new.metadata.annotations:
                new.metadata.annotations[key] = old.metadata.annotations.get(key, "")
        before = old.metadata.annotations
        after = new.metadata.annotations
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

    def table_row(self, obj: networking.ServiceCIDR, now_ns: int) -> list[str]:
        return [obj.metadata.name, ",".join(obj.spec.cidrs), age(obj.metadata, now_ns)]


STRATEGY = ServiceCIDRStrategy()
