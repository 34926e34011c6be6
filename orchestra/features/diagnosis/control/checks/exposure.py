"""The warnings about what is open although nobody has asked for it."""

from collections.abc import AsyncIterator, Iterable

from orchestra.aio.loading import import_in_thread
from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.kinds import DAEMON_SET, DEPLOYMENT, JOB, NODE, POD, SERVICE_CIDR, STATEFUL_SET
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.objects.pods.start_order import PROJECT_LABEL, PROTECTED
from orchestra.objects.problems.problem import Problem, Severity, abbreviate_names
from orchestra.pb import insight_v1_pb2 as pb


@check("what was open before an upgrade", NODE, POD, rest_seconds=5)
async def inherited(cluster: CheckContext) -> AsyncIterator[Problem]:
    policy = stored_policy(cluster.informers.of(SERVICE_CIDR).get("", KUBERNETES))
    if policy is not None and policy.inherited_sites:
        await import_in_thread("orchestra.features.diagnosis.control.exposure.listing")
        from orchestra.features.diagnosis.control.exposure.listing import inherited_openings

        if problem := inherited_problem(await inherited_openings(cluster.sources, cluster.masters)):
            yield problem


def inherited_problem(openings: Iterable[pb.Opening]) -> Problem | None:
    inherited = [each for each in openings if each.inherited_at]
    if not inherited:
        return None
    # What the internet reaches comes first, so that a list which is cut short has it.
    inherited.sort(key=lambda each: (each.reach != pb.Opening.INTERNET, not each.namespace))
    names = list(dict.fromkeys(map(_name_of, inherited)))
    is_on_internet = inherited[0].reach == pb.Opening.INTERNET
    return Problem(
        "exposure/inherited",
        Severity.WARNING,
        f"open {'to the internet ' if is_on_internet else ''}only because it was before the upgrade: "
        f"{abbreviate_names(names)}",
        "see `orchestra exposure`, keep what you need with `orchestra exposure public TYPE/NAME`, "
        "and close the rest with `orchestra exposure close-inherited`",
        is_quiet=not is_on_internet,
    )


def _name_of(opening: pb.Opening) -> str:
    if opening.type == pb.Opening.HOST and opening.host != "*":
        return opening.host
    if opening.type == pb.Opening.NETWORK:
        return opening.object
    owner = f"{opening.object} in {opening.namespace}" if opening.namespace else opening.object
    return f"port {opening.ports[0]} ({owner})" if opening.type == pb.Opening.PORT else owner


@check("the pods on public nodes", NODE, POD)
async def misplaced_pods(cluster: CheckContext) -> AsyncIterator[Problem]:
    if (home := cluster.sources.home) is None:
        return
    pods = [pod async for pod in iterate_time_sliced(home.pods_away()) if home.is_misplaced(pod)]
    if names := sorted(f"{it.metadata.namespace}/{it.metadata.name} on {it.spec.nodeName}" for it in pods):
        yield Problem(
            "exposure/misplaced-pods",
            Severity.WARNING,
            f"pods that belong at home run on a public node, with their Secrets: {abbreviate_names(names)}",
            "create them again, which puts them at home, or name the node in their nodeSelector",
        )


@check("the keys on public nodes", NODE, POD)
async def shared_keys(cluster: CheckContext) -> AsyncIterator[Problem]:
    if (edge := cluster.sources.edge()) is not None:
        for problem in edge.away.problems(edge.proxies.selected_nodes):
            yield problem


@check("older Compose projects", NODE, POD, rest_seconds=5)
async def old_projects(cluster: CheckContext) -> AsyncIterator[Problem]:
    projects = set()
    for kind in (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB):
        async for each in cluster.informers.of(kind).iterate():
            if PROJECT_LABEL in each.metadata.labels and PROTECTED not in each.metadata.annotations:
                projects.add(each.metadata.labels[PROJECT_LABEL])
    if projects:
        yield Problem(
            "exposure/old-compose-projects",
            Severity.WARNING,
            "Compose projects that an older release has deployed may show viewers the values from .env, and "
            f"have open internal networks: {', '.join(sorted(projects))}",
            "run `orchestra compose up -d` for each, with all of its profiles",
        )
