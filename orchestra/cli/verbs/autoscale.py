"""`orchestra autoscale` creates a HorizontalPodAutoscaler for a workload."""

import re
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, FILENAME, MANAGED_FIELDS, OUTPUT, RECURSIVE, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.objects.kinds import KINDS, ApiObject, api_version_of, kind_of
from orchestra.objects.quantity import canonical
from orchestra.pb import autoscaling_v2 as v2

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

# The unit of a target that is only a number.
_UNITS = {"cpu": "m", "memory": "Mi"}
_PERCENT_MAX = 2**31 - 1


def _metric(resource: str, text: str) -> v2.MetricSpec:
    """The metric of a target such as `70%` or `500m`. Raises: UsageError."""
    made = v2.MetricSpec(type="Resource", resource=v2.ResourceMetricSource(name=resource))
    target = made.resource.target
    text = text.strip()
    if text.endswith("%"):
        if not re.fullmatch(r"\+?[0-9]{1,10}", percent := text[:-1]) or int(percent) > _PERCENT_MAX:
            raise UsageError(f"invalid percentage value: {percent}")
        target.type, target.averageUtilization = "Utilization", int(percent)
        return made
    try:
        amount = canonical(text + _UNITS[resource] * bool(re.fullmatch(r"[-+0-9.]+", text)))
    except ValueError:
        raise UsageError(f"invalid resource {resource} value: {text}") from None
    target.type = "AverageValue"
    target.averageValue.string = amount
    return made


def _spec(session: Session) -> v2.HorizontalPodAutoscalerSpec:
    """The bounds and metrics that the flags ask for. Raises: UsageError."""
    options = session.options
    if "max" not in session.given:
        raise UsageError('required flag(s) "max" not set')
    if options.max < 1:
        raise UsageError(f"--max=MAXPODS is required and must be at least 1, max: {options.max}")
    if options.max < options.min:
        bounds = f"max: {options.max}, min: {options.min}"
        raise UsageError(f"--max=MAXPODS must be larger or equal to --min=MINPODS, {bounds}")
    if options.cpu_percent > 0 and options.cpu:
        raise UsageError("--cpu-percent and --cpu are mutually exclusive")
    cpu = f"{options.cpu_percent}%" if options.cpu_percent > 0 else options.cpu
    return v2.HorizontalPodAutoscalerSpec(
        minReplicas=options.min if options.min > 0 else None,
        maxReplicas=options.max,
        metrics=[_metric(name, text) for name, text in (("cpu", cpu), ("memory", options.memory)) if text],
    )


def _autoscaler(
    target: ApiObject, spec: v2.HorizontalPodAutoscalerSpec, name: str
) -> v2.HorizontalPodAutoscaler:
    kind = kind_of(target)
    if not kind.scalable:
        why = "its definition has no subresource scale"
        if kind.is_built_in:
            why = f"only these have replicas: {', '.join(sorted(k.plural for k in KINDS if k.scalable))}"
        raise OrchestraError(f"cannot autoscale a {kind.kind}: {why}")
    made = v2.HorizontalPodAutoscaler(spec=spec)
    made.metadata.name = name or target.metadata.name
    reference = made.spec.scaleTargetRef
    reference.apiVersion = api_version_of(target)
    reference.kind = kind.kind
    reference.name = target.metadata.name
    return made


def _lacking_request(target: ApiObject, spec: v2.HorizontalPodAutoscalerSpec) -> str:
    """The warning for a percentage of a request that the target's pods do not have, or nothing."""
    if not kind_of(target).is_built_in:
        return ""
    pod = cast("ScalableObject", target).spec.template.spec
    shares = [each.resource.name for each in spec.metrics if each.resource.target.type == "Utilization"]
    for resource in shares if spec.metrics else ["cpu"]:
        for container in pod.containers:
            given = (container.resources, pod.resources)
            if not any(resource in each.requests or resource in each.limits for each in given):
                return (
                    f"the container {container.name} requests no {resource}, and a percentage is a share of "
                    f"the request. Give it one: orchestra set resources {kind_of(target).kind.lower()} "
                    f"{target.metadata.name} --requests={resource}=100{_UNITS[resource]}"
                )
    return ""


async def _autoscale(session: Session) -> int:
    spec = _spec(session)
    changes = Changes(session)
    found = await find(session, custom=True)
    if not found.objects and not found.failures:
        raise OrchestraError("no objects passed to autoscale")
    for target in found.objects:
        made = _autoscaler(target, spec, session.options.name)
        if not changes.client_only:
            made.metadata.namespace = target.metadata.namespace
            made = await session.client.create(made, dry_run=changes.server_only)
        changes.report(made, "created" if changes.client_only else "autoscaled")
        if warning := _lacking_request(target, spec):
            session.warn(f"Warning: {warning}")
    changes.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "autoscale",
        "Create an autoscaler, which sets the replicas of a workload by its load.\n\n"
        "Without --cpu and --memory, it aims at 80% of the cpu that the pods request.",
        "(-f FILE | TYPE NAME | TYPE/NAME) [--min=MINPODS] --max=MAXPODS [--cpu=CPU] [--memory=MEMORY]",
        (
            Flag("cpu", "The mean cpu of the pods to aim at: 70% of their request, or 500m; 500 means 500m."),
            Flag("cpu-percent", "The older form of --cpu=N%.", shape="int", default=-1),
            DRY_RUN,
            FIELD_MANAGER,
            FILENAME,
            Flag("max", "The most replicas. It is required.", shape="int", default=-1),
            Flag("memory", "The mean memory to aim at: 60% of the request, or 200Mi; 200 means 200Mi."),
            Flag("min", "The fewest replicas; -1: the default of 1.", shape="int", default=-1),
            Flag("name", "The autoscaler's name, if it is not to be the workload's."),
            OUTPUT,
            RECURSIVE,
            MANAGED_FIELDS,
        ),
        """
        # Between 2 and 10 pods, which use 80% of the cpu that they request
        orchestra autoscale deployment web --min=2 --max=10
        # Up to 6 pods, which use half a core and 200Mi each
        orchestra autoscale deployment web --max=6 --cpu=500m --memory=200Mi
        """,
        _autoscale,
    ),
)
