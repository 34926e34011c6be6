"""Implements `orchestra autoscale`, which creates a HorizontalPodAutoscaler, like `kubectl autoscale`."""

import re
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SHOW_MANAGED_FIELDS,
    Flag,
)
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.objects.kinds import KINDS, ApiObject, api_version_of, kind_of
from orchestra.objects.quantity import canonical
from orchestra.pb import autoscaling_v2 as v2

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

# The unit that --cpu and --memory assume for a plain number.
_DEFAULT_UNITS = {"cpu": "m", "memory": "Mi"}
# `averageUtilization` is an int32.
_PERCENT_MAX = 2**31 - 1


def _parse_metric(resource: str, text: str) -> v2.MetricSpec:
    """Parses the value of --cpu or --memory, such as `70%` or `500m`. Raises: UsageError."""
    metric = v2.MetricSpec(type="Resource", resource=v2.ResourceMetricSource(name=resource))
    target = metric.resource.target
    text = text.strip()
    if text.endswith("%"):
        percent = text[:-1]
        if not re.fullmatch(r"\+?[0-9]{1,10}", percent) or int(percent) > _PERCENT_MAX:
            raise UsageError(f"invalid percentage value: {percent}")
        target.type = "Utilization"
        target.averageUtilization = int(percent)
        return metric
    unit = _DEFAULT_UNITS[resource] if re.fullmatch(r"[-+0-9.]+", text) else ""
    try:
        canonical_quantity = canonical(text + unit)
    except ValueError:
        raise UsageError(f"invalid resource {resource} value: {text}") from None
    target.type = "AverageValue"
    target.averageValue.string = canonical_quantity
    return metric


def _spec_from_flags(session: Session) -> v2.HorizontalPodAutoscalerSpec:
    """Returns a spec with the replica limits and the metrics from the flags. Raises: UsageError."""
    options = session.options
    if "max" not in session.given_flags:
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
        metrics=[
            _parse_metric(name, text) for name, text in (("cpu", cpu), ("memory", options.memory)) if text
        ],
    )


def _build_autoscaler(
    target: ApiObject, spec: v2.HorizontalPodAutoscalerSpec, name: str
) -> v2.HorizontalPodAutoscaler:
    kind = kind_of(target)
    if not kind.scalable:
        reason = "its definition has no subresource scale"
        if kind.is_built_in:
            reason = f"only these have replicas: {', '.join(sorted(k.plural for k in KINDS if k.scalable))}"
        raise OrchestraError(f"cannot autoscale a {kind.kind}: {reason}")
    autoscaler = v2.HorizontalPodAutoscaler(spec=spec)
    autoscaler.metadata.name = name or target.metadata.name
    reference = autoscaler.spec.scaleTargetRef
    reference.apiVersion = api_version_of(target)
    reference.kind = kind.kind
    reference.name = target.metadata.name
    return autoscaler


def _missing_request_warning(target: ApiObject, spec: v2.HorizontalPodAutoscalerSpec) -> str:
    """Returns a warning if a utilization target refers to a resource that a container does not request.

    The autoscaler cannot compute a utilization then. It returns "" if there is no such container.
    """
    if not kind_of(target).is_built_in:
        return ""
    pod = cast("ScalableObject", target).spec.template.spec
    if spec.metrics:
        resources = [
            each.resource.name for each in spec.metrics if each.resource.target.type == "Utilization"
        ]
    else:
        # The server's default metric is the CPU utilization.
        resources = ["cpu"]
    for resource in resources:
        for container in pod.containers:
            # A missing request defaults to the limit.
            requirements = (container.resources, pod.resources)
            if not any(resource in each.requests or resource in each.limits for each in requirements):
                return (
                    f"the container {container.name} requests no {resource}, and a percentage is a share of "
                    f"the request. Give it one: orchestra set resources {kind_of(target).kind.lower()} "
                    f"{target.metadata.name} --requests={resource}=100{_DEFAULT_UNITS[resource]}"
                )
    return ""


async def _autoscale(session: Session) -> int:
    spec = _spec_from_flags(session)
    changes = ChangePrinter(session)
    found = await find(session, custom=True)
    if not found.objects and not found.failures:
        raise OrchestraError("no objects passed to autoscale")
    for target in found.objects:
        autoscaler = _build_autoscaler(target, spec, session.options.name)
        if not changes.is_client_dry_run:
            autoscaler.metadata.namespace = target.metadata.namespace
            autoscaler = await session.client.create(autoscaler, dry_run=changes.is_server_dry_run)
        changes.report(autoscaler, "created" if changes.is_client_dry_run else "autoscaled")
        if warning := _missing_request_warning(target, spec):
            session.warn(f"Warning: {warning}")
    changes.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "autoscale",
        "Create a HorizontalPodAutoscaler, which sets the replicas of a workload according to its load.\n\n"
        "Without --cpu and --memory, the target is 80% of the CPU that the pods request.",
        "(-f FILE | TYPE NAME | TYPE/NAME) [--min=MINPODS] --max=MAXPODS [--cpu=CPU] [--memory=MEMORY]",
        (
            Flag(
                "cpu",
                "The target for the pods' average CPU usage: a percentage of their request (70%), or a "
                "quantity (500m). A plain 500 means 500m.",
            ),
            Flag("cpu-percent", "The older form of --cpu=N%.", type="int", default=-1),
            DRY_RUN,
            FIELD_MANAGER,
            FILENAME,
            Flag("max", "The maximum number of replicas. Required.", type="int", default=-1),
            Flag(
                "memory",
                "The target for the pods' average memory usage: a percentage of their request (60%), or a "
                "quantity (200Mi). A plain 200 means 200Mi.",
            ),
            Flag("min", "The minimum number of replicas. -1 means the default of 1.", type="int", default=-1),
            Flag("name", "The autoscaler's name (default: the workload's name)."),
            OUTPUT,
            KUSTOMIZE,
            RECURSIVE,
            SHOW_MANAGED_FIELDS,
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
