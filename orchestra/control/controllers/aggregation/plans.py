"""Decides the Available condition of an APIService, without I/O.

The reasons and messages are those of Kubernetes' kube-aggregator.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.objects.aggregation import (
    AVAILABLE,
    LOCAL_REASON_AND_MESSAGE,
    available_condition,
    is_built_in,
)
from orchestra.objects.network.proxy_targets import ready_endpoints
from orchestra.objects.times import time_from_ns
from orchestra.pb import apiregistration, core, discovery

FAILED_DISCOVERY_CHECK: Final = "FailedDiscoveryCheck"
MISSING_ENDPOINTS: Final = "MissingEndpoints"
_MESSAGE_CHARS_MAX: Final = 1024
# Matches pod names and words with digits, such as addresses and times. These differ even between checks that
# fail for the same cause, so `set_verdict` ignores them when it compares the messages of two failed checks.
_VARYING: Final = re.compile(r"pod \S+|\S*\d\S*")


class AvailabilityVerdict(NamedTuple):
    """The status, reason and message that the Available condition should have."""

    is_available: bool
    reason: str
    message: str


PASSED: Final = AvailabilityVerdict(True, "Passed", "all checks passed")


def verdict_from_cluster_state(
    api: apiregistration.APIService, service: core.Service | None, slices: Sequence[discovery.EndpointSlice]
) -> AvailabilityVerdict | None:
    """Returns the verdict that follows from the APIService, its Service and the Service's EndpointSlices.

    Returns None if they show no problem. The caller then sends a discovery request to the extension server.
    """
    if not api.spec.HasField("service"):
        # An APIService without a Service is "local": the API server serves it itself.
        return AvailabilityVerdict(True, *LOCAL_REASON_AND_MESSAGE)
    # Unlike in Kubernetes, an APIService cannot redirect a built-in API, such as apps/v1, to a Service. The
    # masters always serve those themselves.
    if is_built_in(api.metadata.name):
        return AvailabilityVerdict(
            False, "BuiltIn", "the masters serve this API themselves, and pass no request on"
        )
    reference = api.spec.service
    name = f'service/{reference.name} in "{reference.namespace}"'
    if service is None:
        return AvailabilityVerdict(False, "ServiceNotFound", f"{name} is not present")
    if service.spec.type == "ExternalName":
        return None
    port = next((each for each in service.spec.ports if each.port == reference.port), None)
    if port is None:
        return AvailabilityVerdict(
            False, "ServicePortError", f"{name} is not listening on port {reference.port}"
        )
    if not slices:
        return AvailabilityVerdict(False, "EndpointsNotFound", f"cannot find endpointslices for {name}")
    if not ready_endpoints(service, slices, port.name):
        why = f'endpointslices for {name} have no addresses with port name "{port.name}"'
        return AvailabilityVerdict(False, MISSING_ENDPOINTS, why)
    return None


def set_verdict(api: apiregistration.APIService, verdict: AvailabilityVerdict, now_ns: int) -> bool:
    """Sets the Available condition in place, and returns whether it has changed. `now_ns` is wall time."""
    status = str(verdict.is_available)
    message = verdict.message[:_MESSAGE_CHARS_MAX]
    # Protobuf rejects lone surrogates, which a server's error text may contain.
    message = message.encode(errors="replace").decode()
    if (condition := available_condition(api)) is None:
        condition = api.status.conditions.add(type=AVAILABLE)
    if (condition.status, condition.reason) == (status, verdict.reason) and (
        condition.message == message
        or (
            verdict.reason == FAILED_DISCOVERY_CHECK
            and _VARYING.sub("", condition.message) == _VARYING.sub("", message)
        )
    ):
        return False
    if condition.status != status:
        condition.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
    condition.status = status
    condition.reason = verdict.reason
    condition.message = message
    return True
