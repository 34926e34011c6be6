"""Fetches the parts of the overview that no informer reports. `publisher.py` decides when."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.exposure.findings import (
    inherited_findings,
    misplaced_findings,
    old_project_findings,
)
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.features.diagnosis.model.cluster import actor_findings
from orchestra.features.diagnosis.model.masters import master_findings, old_master, sign_in_outage
from orchestra.features.mesh.control.assigner import assigner_of
from orchestra.informers.folder_caches import FolderCaches
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.findings.finding import Finding
from orchestra.objects.kinds import DAEMON_SET, DEPLOYMENT, JOB, SERVICE_CIDR, STATEFUL_SET
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.route_rates import RouteRates

# A claim that is deleted together with its workload or its namespace may be deleted before their pods are.
_DELETION_GRACE_NS: Final = 5 * NS_PER_SECOND


class PolledState:
    """The last result of each poll."""

    def __init__(self, sources: InsightSources, masters: MastersInfo) -> None:
        self._sources = sources
        self._hub = sources.hub
        self._masters = masters
        self.masters: Sequence[pb.Master] = ()
        self.master_findings: Sequence[Finding] = ()
        self.actor_findings: Sequence[Finding] = ()
        self.fault_findings: Sequence[Finding] = ()
        self.sign_in_findings: Sequence[Finding] = ()
        # The problems of the WireGuard mesh between the nodes.
        self.mesh_findings: Sequence[Finding] = ()
        # What is open although nobody has asked for it.
        self.exposure_findings: Sequence[Finding] = ()
        # The claims and folders that lack their data or are about to lose it, each with its namespace.
        self.data_findings: Sequence[tuple[str, Finding]] = ()
        # The Unix time of the last scheduled backup: 0 before the first, and None if none are scheduled.
        self.backup_time: int | None = None
        self.backup_problems: Sequence[pb.Problem] = ()
        # The requests of the last minute. It is None while there are none.
        self.route_rates: RouteRates | None = None

    def values(self) -> tuple[object, ...]:
        """Returns all results, for a comparison with earlier ones."""
        return (
            self.masters,
            self.master_findings,
            self.actor_findings,
            self.fault_findings,
            self.sign_in_findings,
            self.mesh_findings,
            self.exposure_findings,
            self.data_findings,
            self.backup_time,
            self.backup_problems,
            self.route_rates,
        )

    def drop_large_results(self) -> None:
        self.route_rates = None
        self.mesh_findings = ()
        self.exposure_findings = ()

    async def poll_route_rates(self) -> None:
        """Asks the nodes that run the ingress proxy for their rates."""
        rates = None
        # A node's report is empty while the node has no routes.
        if any(self._hub.routes.reports.values()):
            await import_in_thread("orchestra.features.diagnosis.control.route_monitoring")
            from orchestra.features.diagnosis.control.route_monitoring import current_rates

            rates, _ = await current_rates(self._hub)
        if rates or self.route_rates:
            self.route_rates = rates or None

    async def poll_mesh(self) -> None:
        """Asks the members of the mesh for their paths."""
        assigner = assigner_of(self._hub)
        if assigner.mesh is None and len(assigner.index.sizes) <= 1:
            self.mesh_findings = ()
            return
        await import_in_thread("orchestra.features.mesh.control.administration")
        from orchestra.features.mesh.control.administration import problems

        self.mesh_findings = await problems(assigner, self._hub.usage_queries)

    async def poll_exposure(self) -> None:
        informers = self._hub.informers
        workload_kinds = DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB
        workloads = (each for kind in workload_kinds for each in informers.of(kind).list())
        found = list(old_project_findings(workloads))
        if (home := self._sources.home) is not None:
            pods = iterate_time_sliced(home.pods_away())
            found += misplaced_findings([pod async for pod in pods if home.is_misplaced(pod)])
        if (edge := self._sources.edge()) is not None:
            found += edge.away.findings(edge.proxies.selected_nodes)
        policy = stored_policy(informers.of(SERVICE_CIDR).get("", KUBERNETES))
        if policy is not None and policy.inherited_sites:
            await import_in_thread("orchestra.features.diagnosis.control.exposure.listing")
            from orchestra.features.diagnosis.control.exposure.listing import inherited_openings

            found += inherited_findings(await inherited_openings(self._sources, self._masters))
        self.exposure_findings = tuple(found)

    async def poll_data(self) -> None:
        caches = FolderCaches(self._hub.informers)
        erasures = caches.erasure_findings(self._hub.objects.clock.wall_ns() - _DELETION_GRACE_NS)
        self.data_findings = [*erasures, *caches.missing_data_findings()]

    async def poll_sign_in(self) -> None:
        """Checks the sign-in provider, if routes depend on it."""
        edge = self._sources.edge()
        routes = [] if edge is None else edge.table.sign_in_sources()
        check = self._masters.sign_in_problem
        problem = await check() if routes and check is not None else ""
        self.sign_in_findings = [sign_in_outage(problem, len(routes))] if problem else ()

    async def poll_masters(self) -> None:
        # There are no members with an external etcd.
        members = self._masters.members()
        # `views` is for comparing the Raft membership that each master reports. The overview skips that.
        self.master_findings = [
            *master_findings(members, views={}),
            *map(old_master, self._masters.refusals()),
        ]
        self.masters = [
            pb.Master(
                name=each.name or each.id,
                address=each.api_address,
                leads=each.leader,
                state=_member_state(each),
            )
            for each in sorted(members, key=lambda member: member.name)
        ] or [pb.Master(name=self._masters.own_name, leads=True, state=pb.WELL)]

    async def poll_faults(self) -> None:
        if self._masters.faults is not None:
            self.fault_findings = await self._masters.faults()

    async def poll_actors(self) -> None:
        if self._masters.actor_trees is not None:
            trees = await self._masters.actor_trees()
            self.actor_findings = [each for tree in trees for each in actor_findings(tree)]

    async def poll_backups(self) -> None:
        if self._masters.backups is not None:
            report = await self._masters.backups()
            self.backup_time = report.last_time if report.destination and not report.is_paused else None
            self.backup_problems = [
                pb.Problem(
                    state=pb.BUSY if each.is_warning else pb.BAD,
                    text=each.text,
                    remedy=each.remedy,
                    id=each.id,
                )
                for each in report.problems
            ]


def _member_state(member: api.ClusterMember) -> pb.State.ValueType:
    """Returns BAD for a master with a problem, BUSY for one that does not vote yet, and otherwise WELL."""
    if member.problem or not member.started or (member.HasField("active") and not member.active):
        return pb.BAD
    return pb.BUSY if member.learner else pb.WELL
