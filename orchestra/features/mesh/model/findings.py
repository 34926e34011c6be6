"""Converts the problems in the status of the WireGuard mesh to findings."""

from typing import Final

from orchestra.objects.findings.finding import Finding
from orchestra.pb import sites_v1_pb2 as pb

# The reason of a problem about the broken paths to a node that is not connected to the masters either.
MEMBER_OFFLINE: Final = "MemberOffline"


def doctor_findings(status: pb.MeshStatus) -> list[Finding]:
    """Returns the findings. An offline node causes only a warning, like any node that is not ready."""
    return [
        Finding(
            each.message,
            each.advice,
            is_fatal=each.is_failure and each.reason != MEMBER_OFFLINE,
            id=f"mesh/{each.reason.lower()}",
            is_quiet=each.reason == MEMBER_OFFLINE,
        )
        for each in status.findings
    ]
