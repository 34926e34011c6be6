"""Weighted EndpointSlices, with which the nodes serve the Gateway API's UDPRoutes.

HAProxy cannot forward UDP. So a Gateway's Service gets EndpointSlices that lead straight to the pods of a
UDPRoute's backends. The leader writes these slices, and the agents read their weights. Kubernetes has no
weights for endpoints, so a slice carries the weight of all its endpoints in an annotation.
"""

from typing import Final

from orchestra.pb import discovery

# On an EndpointSlice: how many shares of the new connections each of its endpoints gets. An endpoint of a
# slice without it gets one share. The traffic policy Local does not apply to a slice with this annotation.
ENDPOINT_WEIGHT: Final = "orchestra.dev/endpoint-weight"
# On such a slice: the namespace of the backend Service from which its endpoints are copied.
BACKEND_NAMESPACE: Final = "orchestra.dev/backend-namespace"
# The most shares of one slice. Each share is an entry in a node's nftables map.
SHARES_MAX: Final = 1000


def weight_of(endpoint_slice: discovery.EndpointSlice) -> int:
    """Returns the weight of each endpoint of a slice, or 0 if the slice has no valid weight."""
    text = endpoint_slice.metadata.annotations.get(ENDPOINT_WEIGHT, "")
    if not (text.isascii() and text.isdecimal() and len(text) < 5):
        return 0
    weight = int(text)
    return weight if weight * len(endpoint_slice.endpoints) <= SHARES_MAX else 0


def backend_namespace_of(endpoint_slice: discovery.EndpointSlice) -> str:
    """Returns the namespace that has chosen a slice's endpoints. Usually that is the slice's own."""
    metadata = endpoint_slice.metadata
    # Admission keeps users from setting both. A slice that mirrors Endpoints gets only their annotation.
    if metadata.labels.get("endpointslice.kubernetes.io/managed-by") == "orchestra-edge":
        return metadata.annotations.get(BACKEND_NAMESPACE, metadata.namespace)
    return metadata.namespace
