"""`orchestra cluster-info` prints the masters, how many nodes are ready, the ranges and the store's size."""

import asyncio
from collections.abc import Sequence

from orchestra.base.errors import Forbidden, NotFound, NotSupported
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.printing.members import UNREACHABLE, ordered
from orchestra.cli.session import Session
from orchestra.cli.verbs.member import members_seen
from orchestra.objects.kinds import NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES, joined, ranges_of
from orchestra.objects.printers.ages import duration
from orchestra.objects.strategies.node import node_status
from orchestra.pb import api_v1_pb2 as api


def _size(count: int) -> str:
    for unit in ("B", "KiB", "MiB"):
        if count < 1024:
            return f"{count} {unit}"
        count //= 1024
    return f"{count} GiB"


def actor_lines(status: api.ClusterStatusResponse) -> list[str]:
    """A line for each part of the master that has failed or was restarted."""
    lines = []
    for actor in status.actors:
        if not actor.running or actor.restarts:
            how = "is not running" if not actor.running else "is running"
            again = f", restarted {actor.restarts} times" if actor.restarts else ""
            why = f": {actor.last_error}" if actor.last_error else ""
            lines.append(f"{actor.name} {how}{again}{why}")
    return lines


def master_lines(members: Sequence[api.ClusterMember]) -> list[str]:
    """A line for each master."""
    lines = []
    for member in members:
        named = f"Orchestra master {member.name or member.id}"
        where = member.api_address or "an unknown address"
        if not member.started:
            lines.append(f"{named} has not been started yet")
        elif member.reason and member.reason != UNREACHABLE:
            lines.append(f"{named} at {where} has a problem: {member.problem}")
        elif member.HasField("active") and not member.active:
            why = f" ({member.problem})" if member.problem else ""
            lines.append(f"{named} at {where} does not answer{why}")
        else:
            what = " and leads" if member.leader else " as learner" if member.learner else ""
            lines.append(f"{named} is running at {where}{what}")
    if not any(member.leader for member in members):
        lines.append("No master leads: check that most of them run")
    return lines


async def _members(session: Session) -> Sequence[api.ClusterMember]:
    """The masters if there are several; none if the master cannot list them, as on an etcd cluster."""
    try:
        members = (await members_seen(session)).members
    except NotSupported:
        return ()
    return ordered(members) if len(members) > 1 else ()


async def _network_lines(session: Session) -> list[str]:
    """Describes the cluster's ranges. Returns no lines if the caller may not read them.

    There are no lines either if the master is of version 0.3.0, which stores no ranges.
    """
    try:
        ranges = ranges_of(await session.client.get(SERVICE_CIDR, "", KUBERNETES))
    except (Forbidden, NotFound):
        return []
    pool = f"; load balancers {ranges.pool}" if ranges.pool else ""
    return [
        f"Network: pods {joined(ranges.pods)}; services {joined(ranges.services)}{pool}; domain "
        f"{ranges.domain}"
    ]


async def _cluster_info(session: Session) -> int:
    session.take_no_words()
    client = session.client
    members = await _members(session)
    if members:
        session.write("".join(line + "\n" for line in master_lines(members)))
    status, nodes, services = await asyncio.gather(
        client.status(),
        client.list(NODE),
        client.list(SERVICE, "kube-system", labels="kubernetes.io/cluster-service=true"),
    )
    if not members:
        where = status.leader_address or session.settings.server
        session.say(f"Orchestra master {status.master} is running at {where}")
    if cluster_address := (await client.version()).cluster_address:
        session.say(f"The cluster's address is {cluster_address}")
    for service in services.items:
        session.say(f"{service.metadata.name} is running in namespace {service.metadata.namespace}")
    ready = sum(node_status(node).startswith("Ready") for node in nodes.items)
    up = duration(session.now_ns() // NS_PER_SECOND - status.started_seconds)
    session.say(f"Nodes: {ready} of {len(nodes.items)} ready, {status.agents_connected} agents connected")
    session.say(
        f"Store: {status.objects} objects, revision {status.revision}; "
        f"{_size(status.disk_bytes_written)} written in {up}"
    )
    for line in (*await _network_lines(session), *actor_lines(status)):
        session.say(line)
    return 0


COMMANDS = (
    Command(
        "cluster-info",
        "Show the masters' addresses and the leader, how many nodes are ready, and the size of the store.",
        "[options]",
        (),
        "orchestra cluster-info",
        _cluster_info,
    ),
)
