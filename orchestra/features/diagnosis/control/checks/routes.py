"""The checks of Ingresses, Gateways, routes and Services. `route_checks` examines each object."""

from collections.abc import AsyncIterator, Awaitable
from dataclasses import replace
from typing import Final

from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.control.checks.applications import unreachable_problems
from orchestra.features.diagnosis.control.formatting import command, with_command
from orchestra.features.diagnosis.control.permissions import ROUTE_RESOURCES
from orchestra.features.diagnosis.control.route_checks.entry_points import EntryPoint, EntryPointChecks
from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation, unchecked
from orchestra.features.diagnosis.control.route_checks.services import ServiceChecks, wait_for_caches
from orchestra.features.diagnosis.control.route_checks.sockets import PodId
from orchestra.informers import Key
from orchestra.objects import kinds
from orchestra.objects.problems.problem import Problem, Right, Severity
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# An agent is asked again for a pod's listening sockets after this time.
_SOCKETS_MAX_AGE_SECONDS: Final = 3.0
# How long to wait for the agents. A later answer is used by the next run.
_AGENT_WAIT_SECONDS: Final = 1.0
_ANNOUNCEMENT_SECONDS: Final = 86400


@check("routes and Services")
async def routes(cluster: CheckContext) -> AsyncIterator[Problem]:
    informers = cluster.informers
    await wait_for_caches(informers)
    now_ns = cluster.objects.clock.wall_ns()
    services = ServiceChecks(cluster.sources, cluster.sockets, now_ns)
    with cluster.guard.guard("the pods' listening ports"):
        sampled_pods: set[PodId] = set()
        async for service in informers.of(kinds.SERVICE).iterate():
            sampled_pods.update(await services.pods_to_probe(service))
        await cluster.sockets.keep_only(sampled_pods)
        await cluster.sockets.refresh(sampled_pods, _SOCKETS_MAX_AGE_SECONDS, _AGENT_WAIT_SECONDS)
    found: list[Problem] = []

    async def add(name: ObjectName, examination: Awaitable[Problem | None]) -> None:
        with cluster.guard.guard(name.kind):
            found.extend(filter(None, [await examination]))
        if failure := cluster.guard.failures.pop(name.kind, ""):
            found.append(_problem(name, unchecked(failure)))

    # The Services whose fault is already reported as the problem of an Ingress or a route.
    reported_services: set[Key] = set()
    async for entry in EntryPointChecks(cluster.sources, now_ns, cluster.guard).check_all():
        await add(entry.name, _worst_problem(entry, services, reported_services))
    async for service in informers.of(kinds.SERVICE).iterate():
        name = ObjectName.of(service)
        if (name.namespace, name.name) not in reported_services:
            await add(name, _own_problem(service, services))
    cluster.index.set_unreachable(frozenset(name for each in found for name in each.affects))
    await cluster.index.refresh()
    found += unreachable_problems(cluster)
    for problem in sorted(found, key=lambda each: each.subject or ()):
        yield problem


@check("the addresses of load balancers", kinds.SERVICE, kinds.EVENT, rest_seconds=10)
async def announcements(cluster: CheckContext) -> AsyncIterator[Problem]:
    """Reports an address about which every node has recorded that it cannot announce it."""
    refusals: dict[ObjectName, list[pb.Mark]] = {}
    for entry in cluster.timeline.warnings_since(cluster.now - _ANNOUNCEMENT_SECONDS):
        if entry.reason == "CannotAnnounce" and entry.subject.kind == kinds.SERVICE.kind:
            refusals.setdefault(ObjectName.from_ref(entry.subject), []).append(entry)
    nodes = set(cluster.informers.of(kinds.NODE).names()) if refusals else set()
    for name, entries in refusals.items():
        service = cluster.informers.find(kinds.SERVICE, name.namespace, name.name)
        if service is None:
            continue
        for address in service.status.loadBalancer.ingress:
            phrase = f" cannot announce {address.ip}: "
            refusing = {each.text.partition(phrase)[0].removeprefix("node "): each for each in entries}
            if nodes and nodes <= refusing.keys():
                refusal = refusing[min(nodes)]
                yield Problem(
                    f"service/{name.name}/address",
                    Severity.WARNING,
                    f"no node announces its address {address.ip}, for example {refusal.text}",
                    "give the masters a --load-balancer-pool in the nodes' network, unless a router sends "
                    "that address to them",
                    subject=name,
                    since=int(refusal.time),
                    is_past=True,
                )


def _problem(name: ObjectName, fault: Observation, affects: frozenset[ObjectName] = frozenset()) -> Problem:
    is_bad = fault.state == pb.BAD
    aspect = "/certificate" if fault.cause is Cause.CERTIFICATE else ""
    return Problem(
        f"{name.kind.lower()}/{name.name}{aspect}",
        Severity.PROBLEM if is_bad else Severity.WARNING,
        fault.text,
        with_command(fault.advice, fault.command) or f"see `{command('why', name)}`",
        subject=name,
        affects=affects,
        is_quiet=fault.cause in (Cause.UNREADY_PODS, Cause.SCALED_TO_ZERO),
        is_explained=True,
        needs=(Right(*ROUTE_RESOURCES[name.kind], name.namespace),),
        quotes=tuple(Right(each.group, each.resource, each.namespace) for each in fault.required_permissions),
        redacted="It has a fault." if is_bad else "It has a warning.",
    )


async def _own_problem(service: core.Service, services: ServiceChecks) -> Problem | None:
    """Returns a Service's own fault. The overview already shows unready pods under their workload."""
    name = ObjectName.of(service)
    for each in await services.check_service(service):
        if each.is_problem and each.cause in (Cause.SELECTOR, Cause.TARGET_PORT, Cause.PUBLISHED_PORT):
            return _problem(name, each, await services.cut_off_by((name.namespace, name.name), each))
    return None


async def _worst_problem(
    entry: EntryPoint, services: ServiceChecks, reported_services: set[Key]
) -> Problem | None:
    """Returns the worst problem of an Ingress, a Gateway or a route, including those of its backends.

    If that problem is the fault of a Service, the Service is added to `reported_services`.
    """
    worst = next((each for each in entry.observations if each.is_problem), None)
    culprit = None
    # Another ingress controller may accept backends that name no real Service or port.
    if not entry.is_ours:
        return None if worst is None else _problem(entry.name, worst)
    for rule in entry.rules:
        for backend in rule.backends:
            # With `is_proxied`, a NetworkPolicy that blocks the proxy's requests also counts as a problem.
            found = await services.check_backend(backend, is_proxied=True)
            if found.is_problem and (worst is None or found.rank < worst.rank):
                start = f"{rule} {rule.relation_to(backend)} the Service {backend.service}"
                if backend.namespace != entry.name.namespace:
                    start += f" in {backend.namespace}"
                worst = replace(found, text=f"{start}. {found.text}")
                culprit = backend.namespace, backend.service
    if worst is None:
        return None
    # A Service of another namespace is reported separately too, because its owners may not see this route.
    if culprit is not None and culprit[0] == entry.name.namespace:
        reported_services.add(culprit)
        return _problem(entry.name, worst, await services.cut_off_by(culprit, worst))
    return _problem(entry.name, worst)
