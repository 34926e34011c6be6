"""Converts the status of the WireGuard mesh to plain data, for `orchestra mesh status` and the dashboard."""

from typing import Final, NotRequired, TypedDict

from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as pb

_KINDS: Final = {
    mesh.Path.KIND_LAN: "lan",
    mesh.Path.KIND_DIRECT: "direct",
    mesh.Path.KIND_NAT: "nat",
    mesh.Path.KIND_RELAYED: "relayed",
}
_IMPLEMENTATIONS: Final = {
    mesh.NodeState.IMPLEMENTATION_KERNEL: "kernel",
    mesh.NodeState.IMPLEMENTATION_USERSPACE: "userspace",
}
_PRESENCES: Final = {
    pb.MemberStatus.SILENT: "NoAnswer",
    pb.MemberStatus.DISCONNECTED: "NotConnected",
    pb.MemberStatus.INVITED: "Invited",
}


class PathData(TypedDict):
    """The message `Path` of `mesh_v1.proto`."""

    member: str
    # "lan", "direct", "nat", "relayed", or "none" if no path works.
    kind: str
    latencyMs: float
    endpoint: str
    relay: str
    secondRelay: NotRequired[str]
    carriesPods: bool
    problem: str


class MemberData(TypedDict):
    """A member, with the state that its agent reports."""

    name: str
    site: str
    address: str
    localAddress: str
    usesMeshAddress: bool
    endpoints: list[str]
    # "Ready", "Starting", "Failed", "NoAnswer", "NotConnected" or "Invited".
    status: str
    # "kernel", "userspace", or "" if it is unknown.
    implementation: str
    error: str
    # Unix times, or 0: when the current key came into use, and when the invitation expires.
    keySince: int
    expires: int
    paths: list[PathData]


class FindingData(TypedDict):
    """The message `Finding` of `sites_v1.proto`."""

    reason: str
    message: str
    advice: str
    isFailure: bool
    node: str


class MeshData(TypedDict):
    """The message `MeshStatus` of `sites_v1.proto`."""

    encryption: str
    cidr: str
    sites: dict[str, int]
    members: list[MemberData]
    findings: list[FindingData]


def mesh_data(status: pb.MeshStatus) -> MeshData:
    """Returns the status with words in place of enum numbers, and with every field present."""
    return MeshData(
        encryption=status.encryption,
        cidr=status.cidr,
        sites=dict(sorted(status.sites.items())),
        members=[_member_data(each) for each in status.members],
        findings=[
            FindingData(
                reason=each.reason, message=each.message, advice=each.advice, isFailure=each.is_failure,
                node=each.node,
            )
            for each in status.findings
        ],
    )  # fmt: skip


def _member_data(found: pb.MemberStatus) -> MemberData:
    member = found.member
    state = found.state
    implementation = _IMPLEMENTATIONS.get(state.implementation, "")
    own_status = "Ready" if implementation else "Starting"
    return MemberData(
        name=member.name,
        site=member.site,
        address=member.address,
        localAddress=member.local_address,
        usesMeshAddress=member.uses_mesh_address,
        endpoints=list(member.endpoints),
        status=_PRESENCES.get(found.presence, "Failed" if state.error else own_status),
        implementation=implementation,
        error=state.error,
        keySince=state.key_since,
        expires=found.expires_seconds,
        paths=[_path_data(each) for each in sorted(state.paths, key=lambda path: path.member)],
    )


def _path_data(path: mesh.Path) -> PathData:
    data = PathData(
        member=path.member,
        kind=_KINDS.get(path.kind, "none"),
        latencyMs=path.latency_us / 1000,
        endpoint=path.endpoint,
        relay=path.relay,
        carriesPods=path.carries_pods,
        problem=path.problem,
    )
    if path.second_relay:
        data["secondRelay"] = path.second_relay
    return data
