"""Implements `orchestra cluster-info`, which prints a summary of the cluster.

It shows the masters, how many nodes are ready, the size of the store, and the cluster's address ranges.
"""

import asyncio
from collections.abc import Sequence

from orchestra.base.errors import Forbidden, NotFound, NotSupported
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.printing.members import UNREACHABLE, sorted_members
from orchestra.cli.session import Session
from orchestra.cli.verbs.member import fetch_members_with_health
from orchestra.objects.kinds import NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES, comma_separated, ranges_of
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.strategies.node import node_status
from orchestra.pb import api_v1_pb2 as api


def _format_bytes(size: int) -> str:
    for unit in ("B", "KiB", "MiB"):
        if size < 1024:
            return f"{size} {unit}"
        size //= 1024
    return f"{size} GiB"


def _failed_actor_lines(status: api.ClusterStatusResponse) -> list[str]:
    """Returns a line for each failed or restarted actor in the master that answered."""
    lines = []
    for actor in status.actors:
        if not actor.running or actor.restarts:
            state = "is running" if actor.running else "is not running"
            restarts = f", restarted {actor.restarts} times" if actor.restarts else ""
            detail = f": {actor.last_error}" if actor.last_error else ""
            lines.append(f"{actor.name} {state}{restarts}{detail}")
    return lines


def master_lines(members: Sequence[api.ClusterMember]) -> list[str]:
    """Returns a line with the state of each master, and a further line if there is no leader."""
    lines = []
    for member in members:
        title = f"Orchestra master {member.name or member.id}"
        address = member.api_address or "an unknown address"
        # A new master is added to the Raft group before its process is first started.
        if not member.started:
            lines.append(f"{title} has not been started yet")
        # UNREACHABLE is left to the next branch, and a master with a slow disk runs.
        elif member.reason not in ("", UNREACHABLE, "SlowDisk"):
            lines.append(f"{title} at {address} has a problem: {member.problem}")
        # `active` is whether the leader has recently heard from the member. If no leader can be reached, it
        # is whether the member has answered this command directly.
        elif member.HasField("active") and not member.active:
            detail = f" ({member.problem})" if member.problem else ""
            lines.append(f"{title} at {address} does not answer{detail}")
        elif member.leader:
            lines.append(f"{title} is running at {address} and leads")
        elif member.learner:
            lines.append(f"{title} is running at {address} as learner")
        else:
            lines.append(f"{title} is running at {address}")
    if not any(member.leader for member in members):
        lines.append("No master leads: check that most of them run")
    return lines


async def _list_masters(session: Session) -> Sequence[api.ClusterMember]:
    """Returns the masters if there are several, and otherwise nothing."""
    try:
        members = (await fetch_members_with_health(session)).members
    except NotSupported:
        # The masters keep their data in an external etcd, so they have no Raft group.
        return ()
    return sorted_members(members) if len(members) > 1 else ()


async def _network_lines(session: Session) -> list[str]:
    """Describes the cluster's address ranges and its DNS domain.

    Orchestra stores them in the spec and the annotations of the ServiceCIDR `kubernetes`. There are no lines
    if the caller may not read that object, or if the server is so old that it does not create it.
    """
    try:
        ranges = ranges_of(await session.client.get(SERVICE_CIDR, "", KUBERNETES))
    except (Forbidden, NotFound):
        return []
    pool = f"; load balancers {ranges.pool}" if ranges.pool else ""
    return [
        f"Network: pods {comma_separated(ranges.pods)}; services {comma_separated(ranges.services)}{pool}; "
        f"domain {ranges.domain}"
    ]


async def _cluster_info(session: Session) -> int:
    session.reject_arguments()
    client = session.client
    members = await _list_masters(session)
    if members:
        session.write("".join(line + "\n" for line in master_lines(members)))
    status, nodes, services = await asyncio.gather(
        client.status(),
        client.list(NODE),
        client.list(SERVICE, "kube-system", labels="kubernetes.io/cluster-service=true"),
    )
    if not members:
        address = status.leader_address or session.settings.server
        session.print_line(f"Orchestra master {status.master} is running at {address}")
    if cluster_address := (await client.version()).cluster_address:
        session.print_line(f"The cluster's address is {cluster_address}")
    for service in services.items:
        session.print_line(f"{service.metadata.name} is running in namespace {service.metadata.namespace}")
    # `node_status` is the STATUS column of `get nodes`, such as "Ready,SchedulingDisabled".
    ready = sum(node_status(node).startswith("Ready") for node in nodes.items)
    uptime = human_duration(session.now_ns() // NS_PER_SECOND - status.started_seconds)
    session.print_line(
        f"Nodes: {ready} of {len(nodes.items)} ready, {status.agents_connected} agents connected"
    )
    session.print_line(
        f"Store: {status.objects} objects, revision {status.revision}; "
        f"{_format_bytes(status.disk_bytes_written)} written in {uptime}"
    )
    for line in (*await _network_lines(session), *_failed_actor_lines(status)):
        session.print_line(line)
    return 0


COMMANDS = (
    Command(
        name="cluster-info",
        summary="Show the masters' addresses and the leader, how many nodes are ready, and the size of the "
        "store.",
        usage="[options]",
        flags=(),
        examples="orchestra cluster-info",
        run=_cluster_info,
    ),
)
