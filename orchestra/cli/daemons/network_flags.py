"""The flags for the cluster's address ranges and DNS domain.

`orchestra up` takes the same flags as `orchestra master`, and passes them on to the masters that it starts.

`Flag.check` is called only for values from a configuration file or an environment variable, so that the error
can name the file or the variable. Afterwards `requested_ranges` validates all values, including those from
the command line.
"""

from collections.abc import Callable
from typing import Any, TypeVar

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.objects.network import ranges, sites
from orchestra.objects.pods.dns import DEFAULT_DOMAIN

T = TypeVar("T")

FLAGS = (
    Flag(
        "pod-cidr",
        "The addresses of a new cluster's pods: an IPv4 range, an IPv6 range, or both (default: "
        "10.244.0.0/16, or another range if that overlaps a route of this machine). A range that you give "
        "here is not enlarged automatically when it runs out, but the default one is.",
        check=ranges.parse_pod_cidrs,
        type="list",
    ),
    Flag(
        "service-cidr",
        "The cluster IPs of a new cluster's Services, written like --pod-cidr (default: 10.96.0.0/16).",
        type="list",
        check=ranges.parse_service_cidrs,
    ),
    Flag("cluster-domain", f"The DNS domain of a new cluster (default: {DEFAULT_DOMAIN})."),
    Flag(
        "load-balancer-pool",
        "Free addresses of the nodes' network for Services of type LoadBalancer: CIDRs, ranges FIRST-LAST or "
        "single addresses. It replaces the cluster's stored pool. Without this flag, that pool is kept.",
        check=lambda words: ranges.parse_pool(",".join(words)),
        type="list",
    ),
    Flag(
        "encryption",
        "Which traffic between the nodes of a new cluster goes through WireGuard: off, sites (the traffic "
        "between sites; the default) or all. `orchestra mesh encrypt` changes it later.",
        check=sites.parse_encryption,
    ),
    Flag(
        "mesh-cidr",
        "The IPv4 range of the nodes' addresses in a new cluster's WireGuard mesh (default: 10.95.0.0/16, or "
        "another range if that overlaps a node's network).",
        check=ranges.parse_mesh_cidr,
    ),
)


def requested_ranges(options: Any) -> ranges.ClusterRanges:
    """Returns the ranges that the flags request. Those that are not set are empty. Raises: UsageError."""
    pool = ",".join(options.load_balancer_pool)
    _parse_flag("--load-balancer-pool", ranges.parse_pool, pool)
    requested = ranges.ClusterRanges(
        _parse_flag("--pod-cidr", ranges.parse_pod_cidrs, options.pod_cidr) or (),
        _parse_flag("--service-cidr", ranges.parse_service_cidrs, options.service_cidr) or (),
        _parse_flag(
            "--cluster-domain",
            lambda text: ranges.parse_domain(text.removesuffix(".")),
            options.cluster_domain,
        )
        or "",
        pool,
        encryption=_parse_flag("--encryption", sites.parse_encryption, options.encryption) or "",
        mesh=_parse_flag("--mesh-cidr", ranges.parse_mesh_cidr, options.mesh_cidr),
    )
    # The ranges must not overlap, and each IP family of the Services needs a range for pods.
    if why := ranges.range_conflict(requested):
        raise UsageError(why)
    return requested


def master_arguments(options: Any) -> list[str]:
    """Validates the flags, and returns those that are set as arguments for a master. Raises: UsageError."""
    requested = requested_ranges(options)
    # In the order of FLAGS.
    values = (
        ranges.comma_separated(requested.pods),
        ranges.comma_separated(requested.services),
        requested.domain,
        requested.pool,
        requested.encryption,
        str(requested.mesh or ""),
    )
    return [f"--{flag.name}={value}" for flag, value in zip(FLAGS, values, strict=True) if value]


def _parse_flag(flag: str, parse: Callable[[Any], T], value: Any) -> T | None:
    """Parses a flag's value, or returns None if it is empty. Raises: UsageError."""
    try:
        return parse(value) if value else None
    except ValueError as problem:
        raise UsageError(f"{flag}: {problem}") from None
