"""The schemas of the bundled kinds. Their fields, defaults and limits are those of the published APIs."""

from typing import Final

from orchestra.apiserver.bundled.schemas import gateways, policies, snapshots, stream_routes, web_routes
from orchestra.objects.custom.declared import Schema

_SCHEMAS: Final = {
    "BackendTLSPolicy": policies.BACKEND_TLS_POLICY,
    "Gateway": gateways.GATEWAY,
    "GatewayClass": gateways.GATEWAY_CLASS,
    "GRPCRoute": web_routes.GRPC_ROUTE,
    "HTTPRoute": web_routes.HTTP_ROUTE,
    "ListenerSet": gateways.LISTENER_SET,
    "ReferenceGrant": policies.REFERENCE_GRANT,
    "TCPRoute": stream_routes.TCP_ROUTE,
    "TLSRoute": stream_routes.TLS_ROUTE,
    "UDPRoute": stream_routes.UDP_ROUTE,
    "VolumeSnapshot": snapshots.SNAPSHOT,
    "VolumeSnapshotClass": snapshots.SNAPSHOT_CLASS,
    "VolumeSnapshotContent": snapshots.CONTENT,
}
# The versions whose schema differs from that of v1.
_OLDER_SCHEMAS: Final = {
    ("TCPRoute", "v1alpha2"): stream_routes.TCP_ROUTE_V1ALPHA2,
    ("TLSRoute", "v1alpha2"): stream_routes.TLS_ROUTE_V1ALPHA2,
    ("UDPRoute", "v1alpha2"): stream_routes.UDP_ROUTE_V1ALPHA2,
    ("VolumeSnapshot", "v1beta1"): snapshots.SNAPSHOT_V1BETA1,
    ("VolumeSnapshotClass", "v1beta1"): snapshots.SNAPSHOT_CLASS_V1BETA1,
    ("VolumeSnapshotContent", "v1beta1"): snapshots.CONTENT_V1BETA1,
}


def schema_of(kind: str, version: str) -> Schema:
    return _OLDER_SCHEMAS.get((kind, version), _SCHEMAS[kind])
