"""Decides the condition Available of an APIService. Reasons and messages are Kubernetes'."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.objects.aggregation import (
    AVAILABLE,
    LOCAL_REASON_AND_MESSAGE,
    available_condition,
    is_built_in,
)
from orchestra.objects.network.proxy_targets import ready_endpoints
from orchestra.objects.times import time_from_ns
from orchestra.pb import apiregistration, core, discovery

FAILED: Final = "FailedDiscoveryCheck"
MISSING_ENDPOINTS: Final = "MissingEndpoints"
_MESSAGE_CHARS_MAX: Final = 1024
# Addresses, times and the names of pods differ between two checks that fail for one cause.
_VARYING: Final = lazy_pattern(r"pod \S+|\S*\d\S*")


class Verdict(NamedTuple):
    """What the condition is to say."""

    is_available: bool
    reason: str
    message: str


PASSED: Final = Verdict(True, "Passed", "all checks passed")


def verdict_without_asking(
    api: apiregistration.APIService, service: core.Service | None, slices: Sequence[discovery.EndpointSlice]
) -> Verdict | None:
    """Returns what the cluster's objects tell, or None if only the server can."""
    if not api.spec.HasField("service"):
        return Verdict(True, *LOCAL_REASON_AND_MESSAGE)
    if is_built_in(api.metadata.name):
        return Verdict(False, "BuiltIn", "the masters serve this API themselves, and pass no request on")
    reference = api.spec.service
    name = f'service/{reference.name} in "{reference.namespace}"'
    if service is None:
        return Verdict(False, "ServiceNotFound", f"{name} is not present")
    if service.spec.type == "ExternalName":
        return None
    port = next((each for each in service.spec.ports if each.port == reference.port), None)
    if port is None:
        return Verdict(False, "ServicePortError", f"{name} is not listening on port {reference.port}")
    if not slices:
        return Verdict(False, "EndpointsNotFound", f"cannot find endpointslices for {name}")
    if not ready_endpoints(service, slices, port.name):
        why = f'endpointslices for {name} have no addresses with port name "{port.name}"'
        return Verdict(False, MISSING_ENDPOINTS, why)
    return None


def set_verdict(api: apiregistration.APIService, verdict: Verdict, now_ns: int) -> bool:
    """Puts a verdict into the status, and returns whether that has changed anything worth a write."""
    status = str(verdict.is_available)
    message = verdict.message[:_MESSAGE_CHARS_MAX]
    message = message.encode(errors="replace").decode()
    if (found := available_condition(api)) is None:
        found = api.status.conditions.add(type=AVAILABLE)
    if (found.status, found.reason) == (status, verdict.reason) and (
        found.message == message
        or (verdict.reason == FAILED and _VARYING.sub("", found.message) == _VARYING.sub("", message))
    ):
        return False
    if found.status != status:
        found.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
    found.status = status
    found.reason = verdict.reason
    found.message = message
    return True
