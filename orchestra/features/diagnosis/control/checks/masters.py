"""The checks of the masters, and of the services that they run."""

from collections.abc import AsyncIterator
from itertools import islice
from typing import Final

from orchestra import __version__
from orchestra.base.versions import orchestra_version_of
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.control.permissions import MEMBERS_RIGHT
from orchestra.features.diagnosis.model import masters
from orchestra.features.diagnosis.model.guard import failed_checks
from orchestra.objects.kinds import NODE
from orchestra.objects.problems.problem import Problem, Severity

_DETOURS_MAX: Final = 1000


@check("the overview")
async def overview(cluster: CheckContext) -> AsyncIterator[Problem]:
    for problem in failed_checks(cluster.guard.failures | cluster.index.guard.failures):
        yield problem


@check("injected faults", NODE)
async def faults(cluster: CheckContext) -> AsyncIterator[Problem]:
    for problem in await cluster.masters.faults():
        yield problem


@check("the masters", MEMBERS_RIGHT)
async def members(cluster: CheckContext) -> AsyncIterator[Problem]:
    found = cluster.masters.members()
    detours = list(islice(cluster.hub.reachability.detours(), _DETOURS_MAX))
    for problem in (*masters.master_problems(found, views={}), *masters.detour_problems(detours, found)):
        yield problem
    if refusals := cluster.masters.refusals():
        remedy = (
            "stop it now, because it writes to etcd without this release's checks. Then start it on this "
            "release, or run `orchestra revoke master/NAME`"
        )
        yield Problem("master/too-old", Severity.PROBLEM, "; ".join(refusals), remedy)


@check("the masters' actors", MEMBERS_RIGHT)
async def actors(cluster: CheckContext) -> AsyncIterator[Problem]:
    for tree in await cluster.masters.actor_trees():
        for actor in tree.actors:
            if actor.keeps_crashing or (actor.last_error and not actor.running):
                verb = "keeps crashing" if actor.running else "has failed"
                yield Problem(
                    "/".join((tree.process, *actor.ancestors, actor.name)),
                    Severity.PROBLEM,
                    f"{actor.name} {verb} on {tree.process.replace('/', ' ')}: {actor.last_error}",
                    f"see `orchestra actors {tree.process}`, read that master's log, and restart it",
                )


@check("the versions", NODE, rest_seconds=10)
async def versions(cluster: CheckContext) -> AsyncIterator[Problem]:
    by_name = {f"master {cluster.masters.own_name}": __version__}
    async for node in cluster.informers.of(NODE).iterate():
        if version := orchestra_version_of(node.status.nodeInfo.kubeletVersion):
            by_name[f"node {node.metadata.name}"] = version
    for problem in masters.version_problems("versions/nodes", by_name):
        yield problem


@check("the cluster's security", MEMBERS_RIGHT)
async def security(cluster: CheckContext) -> AsyncIterator[Problem]:
    if not cluster.masters.is_secure():
        cause = "the cluster is open: anyone who can reach a master can run programs on every node"
        yield Problem("security", Severity.WARNING, cause, "run `orchestra cluster secure`", is_quiet=True)


@check("the sign-in provider", MEMBERS_RIGHT, rest_seconds=30)
async def sign_in(cluster: CheckContext) -> AsyncIterator[Problem]:
    if why := await cluster.masters.sign_in_problem():
        yield Problem(
            "sign-in/provider",
            Severity.PROBLEM,
            f"the sign-in provider does not work, so nobody can sign in with it: {why}",
            "check that the provider runs, and see `orchestra sign-in status`",
        )


@check("the notifications", MEMBERS_RIGHT)
async def destinations(cluster: CheckContext) -> AsyncIterator[Problem]:
    for problem in cluster.destination_problems():
        yield problem
