"""Answers Insight.Claims: how much disk space the volumes of some PersistentVolumeClaims use.

The leader passes the question on to the agents of the nodes that hold the volumes, and stores nothing. Only
volumes of Orchestra's built-in provisioner are measured.
"""

import asyncio
from collections import defaultdict
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.control.agents.hub import AgentHub
from orchestra.objects import kinds, volumes
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

CLAIMS_MAX: Final = 100


async def claim_usage(hub: AgentHub, request: pb.ClaimsRequest) -> pb.ClaimsResponse:
    """Returns the usage of the requested claims that are measured. Raises: BadRequest, Forbidden."""
    if len(request.claims) > CLAIMS_MAX:
        raise BadRequest(f"a request names at most {CLAIMS_MAX} claims")
    kind = kinds.PERSISTENT_VOLUME_CLAIM
    # By node and then by the name of the volume, the entry of the response, which still lacks the usage.
    wanted: defaultdict[str, dict[str, pb.ClaimUsage]] = defaultdict(dict)
    for key in request.claims:
        namespace, _, name = key.partition("/")
        if not namespace or not name:
            raise BadRequest("name each claim as NAMESPACE/NAME")
        await CALLER.get().require(Attributes("get", kind.group, kind.plural, namespace, name))
        claim = hub.informers.find(kind, namespace, name)
        if claim is None:
            continue
        volume = hub.informers.find(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)
        if volume is not None and volumes.are_bound(claim, volume):
            is_unlimited = volumes.has_unlimited_size(volume)
            size_bytes = 0 if is_unlimited else volumes.storage_bytes(volume.spec.capacity)
            # The node is "" for a volume that is not provisioned. No agent has that name.
            node = volumes.node_of(volume)
            wanted[node][volume.metadata.name] = pb.ClaimUsage(claim=key, size_bytes=size_bytes)
    answers = await asyncio.gather(*(_ask_node(hub, node, entries) for node, entries in wanted.items()))
    return pb.ClaimsResponse(claims=[entry for answer in answers for entry in answer])


async def _ask_node(hub: AgentHub, node: str, entries: dict[str, pb.ClaimUsage]) -> list[pb.ClaimUsage]:
    """Fills in and returns those of `entries`, keyed by volume name, that the node's agent reports."""
    session = hub.session(node)
    report = None if session is None else await hub.usage_queries.ask_volumes(session, entries)
    if report is None:
        return []
    measured = []
    for usage in report.volumes:
        if (entry := entries.pop(usage.name, None)) is not None:
            entry.used_bytes = usage.used_bytes
            entry.available_bytes = usage.available_bytes
            measured.append(entry)
    return measured
