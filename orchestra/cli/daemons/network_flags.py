"""The flags for the cluster's address ranges, which `orchestra master` and `orchestra up` share."""

from collections.abc import Callable
from typing import Any, TypeVar

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.objects.network import ranges
from orchestra.objects.pods.dns import DEFAULT_DOMAIN

T = TypeVar("T")

FLAGS = (
    Flag(
        "pod-cidr",
        "The addresses of a new cluster's pods: an IPv4 range, an IPv6 range, or both (default: "
        "10.244.0.0/16, or the next range that this machine does not use; it grows with the cluster).",
        check=ranges.parse_pod_cidrs,
        shape="list",
    ),
    Flag(
        "service-cidr",
        "The same for the cluster IPs of Services (default: 10.96.0.0/16).",
        shape="list",
        check=ranges.parse_service_cidrs,
    ),
    Flag("cluster-domain", f"The DNS domain of a new cluster (default: {DEFAULT_DOMAIN})."),
    Flag(
        "load-balancer-pool",
        "Free addresses of the nodes' network for Services of type LoadBalancer: CIDRs, ranges FIRST-LAST or "
        "single addresses. The cluster keeps the pool that it was given last.",
        check=lambda words: ranges.parse_pool(",".join(words)),
        shape="list",
    ),
)


def asked_ranges(options: Any) -> ranges.ClusterRanges:
    """Converts and checks the flags. Raises: UsageError."""
    pool = ",".join(options.load_balancer_pool)
    _parsed("--load-balancer-pool", ranges.parse_pool, pool)
    asked = ranges.ClusterRanges(
        _parsed("--pod-cidr", ranges.parse_pod_cidrs, options.pod_cidr) or (),
        _parsed("--service-cidr", ranges.parse_service_cidrs, options.service_cidr) or (),
        _parsed(
            "--cluster-domain",
            lambda text: ranges.parse_domain(text.removesuffix(".")),
            options.cluster_domain,
        )
        or "",
        pool,
    )
    if why := ranges.conflict(asked):
        raise UsageError(why)
    return asked


def passed_on(options: Any) -> list[str]:
    """The flags that were given, for a master's command line. Raises: UsageError."""
    asked = asked_ranges(options)
    values = (ranges.joined(asked.pods), ranges.joined(asked.services), asked.domain, asked.pool)
    return [f"--{flag.name}={value}" for flag, value in zip(FLAGS, values, strict=True) if value]


def _parsed(flag: str, parse: Callable[[Any], T], value: Any) -> T | None:
    try:
        return parse(value) if value else None
    except ValueError as problem:
        raise UsageError(f"{flag}: {problem}") from None
