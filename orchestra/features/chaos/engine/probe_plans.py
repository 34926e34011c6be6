"""Chooses how an application's Service is probed, and combines the results of probes."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.features.chaos.engine.applications import Application, Inventory
from orchestra.features.chaos.engine.weaknesses import services_of
from orchestra.objects.probe_traffic import Outage, Traffic
from orchestra.objects.selectors import selector_from
from orchestra.pb import core, meta, networking
from orchestra.pb.faults_v1_pb2 import ProbeTarget

# With more, a node would send each so few requests that a run of unlucky ones could look like an outage.
PROBES_MAX: Final = 30


class ProbePlan(NamedTuple):
    """Either what to probe, or why the application's ready pods must be counted instead."""

    target: ProbeTarget | None
    why_not: str = ""


def plan_probes(applications: Iterable[Application], inventory: Inventory, away: str) -> dict[str, ProbePlan]:
    """Returns a plan for each application's key. Those with a pod on the node `away` get the first probes."""
    plans = {}
    probed = 0
    for application in sorted(applications, key=lambda each: away not in each.nodes):
        plan = plan_probe(application, inventory)
        probed += plan.target is not None
        if plan.target is not None and probed > PROBES_MAX:
            plan = ProbePlan(None, f"at most {PROBES_MAX} Services are probed at once")
        plans[application.key] = plan
    return plans


def plan_probe(application: Application, inventory: Inventory) -> ProbePlan:
    """Chooses one port of one of an application's Services, if possible an HTTP port."""
    services = services_of(application, inventory)
    if not services:
        return ProbePlan(None, "it has no Service")
    for policy in inventory.policies:
        if any(_restricts(policy, pod) for pod in application.pods):
            return ProbePlan(None, f"the NetworkPolicy {policy.metadata.name} restricts its clients")
    targets = [
        target
        for service in services
        if service.spec.internalTrafficPolicy != "Local"
        for target in targets_of(service, application.pods)
    ]
    if not targets:
        return ProbePlan(None, "its Service has no TCP port that every node can reach")
    return ProbePlan(preferred(targets))


def preferred(targets: Sequence[ProbeTarget]) -> ProbeTarget:
    """Returns the first HTTP target, or else the first."""
    return min(targets, key=lambda target: not target.path)


def targets_of(service: core.Service, pods: Sequence[core.Pod]) -> list[ProbeTarget]:
    """Returns a target for each TCP port of a Service that has a cluster IP. `pods` are behind it."""
    if service.spec.clusterIP in ("", "None"):
        return []
    metadata = service.metadata
    return [
        ProbeTarget(
            namespace=metadata.namespace, service=metadata.name, port=port.port, path=_http_path(port, pods)
        )
        for port in service.spec.ports
        if port.protocol in ("", "TCP")
    ]


def _http_path(port: core.ServicePort, pods: Sequence[core.Pod]) -> str:
    """Returns the path to request, or "" if nothing shows that the port speaks plain HTTP."""
    port_names = {port.name, port.appProtocol, port.targetPort.strVal}
    for container in (container for pod in pods[:1] for container in pod.spec.containers):
        number = _port_number(port.targetPort, container) or port.port
        request = container.readinessProbe.handler.httpGet
        if _port_number(request.port, container) == number:
            return "" if request.scheme == "HTTPS" else "/" + request.path.removeprefix("/")
        port_names.update(each.name for each in container.ports if each.containerPort == number)
    return "/" if any(name.partition("-")[0] == "http" for name in port_names) else ""


def _port_number(port: meta.IntOrString, container: core.Container) -> int:
    if port.strVal:
        return next((each.containerPort for each in container.ports if each.name == port.strVal), 0)
    return port.intVal


def _restricts(policy: networking.NetworkPolicy, pod: core.Pod) -> bool:
    """Whether a policy may block another node's connections to a pod."""
    spec = policy.spec
    return (
        policy.metadata.namespace == pod.metadata.namespace
        and "Ingress" in spec.policyTypes
        and selector_from(spec.podSelector).matches(pod.metadata.labels)
        and all(getattr(rule, "from") for rule in spec.ingress)
    )


def describe_target(target: ProbeTarget) -> str:
    """Returns a text such as "http://web:80/ready" or "tcp://db:5432"."""
    return f"{'http' if target.path else 'tcp'}://{target.service}:{target.port}{target.path}"


def is_answering(traffic: Traffic) -> bool:
    """Whether a request has succeeded lately."""
    is_in_outage = bool(traffic.outages) and traffic.outages[-1].end >= traffic.duration
    return traffic.requests > traffic.failed and not is_in_outage


def commonest_error(traffic: Traffic) -> str:
    return max(traffic.errors, key=traffic.errors.__getitem__, default="no answer")


def concatenate(first: Traffic, second: Traffic) -> Traffic:
    """Joins the results of two probes, of which the second began when the first ended."""
    outages = list(first.outages)
    for start, end in second.outages:
        is_continuation = start == 0 and bool(outages) and outages[-1].end >= first.duration
        joined_start = outages.pop().start if is_continuation else first.duration + start
        outages.append(Outage(joined_start, first.duration + end))
    return Traffic(
        first.duration + second.duration,
        first.requests + second.requests,
        dict(Counter(first.errors) + Counter(second.errors)),
        max(first.longest_gap, second.longest_gap, *(end - start for start, end in outages)),
        tuple(outages),
    )
