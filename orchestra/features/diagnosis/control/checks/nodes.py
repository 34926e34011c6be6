"""The checks of the nodes, and of the network between them."""

from collections import Counter
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread_if
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.model.nodes import RUN_DOCTOR_THERE, node_problems, shared_warning
from orchestra.features.diagnosis.model.paths import node_name
from orchestra.features.mesh.control.assigner import assigner_of
from orchestra.objects.kinds import NETWORK_POLICY, NODE
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import Problem, Severity

if TYPE_CHECKING:
    from orchestra.pb import sites_v1_pb2 as sites

# More nodes than this are checked in a thread.
_FEW_NODES: Final = 200


@check("the nodes", NODE)
async def conditions(cluster: CheckContext) -> AsyncIterator[Problem]:
    nodes = sorted(cluster.informers.of(NODE).list(), key=lambda node: node.metadata.name)
    absent = {each.metadata.name for each in nodes if cluster.hub.session(each.metadata.name) is None}
    for problem in await compute_in_thread_if(
        len(nodes) > _FEW_NODES, lambda: list(node_problems(nodes, absent)), queue_name="insight"
    ):
        yield problem


@check("the mesh", NODE, rest_seconds=5)
async def mesh(cluster: CheckContext) -> AsyncIterator[Problem]:
    assigner = assigner_of(cluster.hub)
    if assigner.mesh is None and len(assigner.index.sizes) <= 1:
        return
    await import_in_thread("orchestra.features.mesh.control.administration")
    from orchestra.features.mesh.control.administration import status

    counts: Counter[str] = Counter()
    for each in (await status(assigner, cluster.hub.usage_queries)).findings:
        counts[each.reason] += 1
        yield mesh_problem(each, counts[each.reason])


def mesh_problem(finding: "sites.Finding", number: int = 1) -> Problem:
    """`number` counts the findings with this reason."""
    from orchestra.features.mesh.control.findings import MEMBER_OFFLINE

    # An offline node has a problem of its own.
    is_repeated = finding.reason == MEMBER_OFFLINE
    return Problem(
        f"mesh/{finding.reason.lower()}" + (f"/{number}" if number > 1 else ""),
        Severity.FATAL if finding.is_failure and not is_repeated else Severity.WARNING,
        finding.message,
        finding.advice,
        subject=node_name(finding.node) if finding.node else None,
        is_quiet=is_repeated,
    )


@check("network policies", NODE)
async def policies(cluster: CheckContext) -> AsyncIterator[Problem]:
    if not len(cluster.informers.of(NETWORK_POLICY)):
        return
    nodes = cluster.informers.of(NODE).iterate()
    reasons = {each.metadata.name: why_no_policies(each) async for each in nodes if is_ready(each)}
    unable = {name: why for name, why in reasons.items() if why}
    if names := sorted(unable):
        cause = f"it cannot enforce network policies, so it gets no pod that one selects: {unable[names[0]]}"
        yield shared_warning("node/network-policies", names, cause, RUN_DOCTOR_THERE, is_quiet=True)


@check("the ingress proxies", NODE)
async def proxies(cluster: CheckContext) -> AsyncIterator[Problem]:
    edge = cluster.sources.edge()
    reports = {} if edge is None else edge.proxies.current_reports()
    if failed := [name for name, report in reports.items() if report.problem]:
        cause = f"it cannot serve routes: {reports[failed[0]].problem}"
        yield shared_warning("node/ingress-proxy", failed, cause, RUN_DOCTOR_THERE)
    if taken := [name for name, report in reports.items() if report.unserved_fronts and not report.problem]:
        cause = f"its proxy {min(reports[taken[0]].unserved_fronts.values())}"
        yield shared_warning("node/ingress-proxy-port", taken, cause, RUN_DOCTOR_THERE)
