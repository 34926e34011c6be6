"""Reads the conditions of an endpoint in an EndpointSlice.

An unset `ready` or `serving` counts as true, as in Kubernetes.
"""

from orchestra.pb import discovery


def is_ready(endpoint: discovery.Endpoint) -> bool:
    """Returns whether an endpoint is ready for new connections."""
    return endpoint.conditions.ready or not endpoint.conditions.HasField("ready")


def is_last_resort(endpoint: discovery.Endpoint) -> bool:
    """Returns whether an endpoint is terminating but still serving.

    Such an endpoint gets new connections only while its Service has no ready one.
    """
    conditions = endpoint.conditions
    return conditions.terminating and (conditions.serving or not conditions.HasField("serving"))
