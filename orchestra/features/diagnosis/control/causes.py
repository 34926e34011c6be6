"""Names the cause of an application's problem. It is pure.

Unlike `why`, it uses no Events, logs, termination messages, or output of probes and hooks: programs print
secrets, and notifications pass through other companies' servers.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.advice.request_sizing import WHOLE_POD
from orchestra.features.diagnosis.control.advice.wrong_units import find_wrong_units
from orchestra.features.diagnosis.control.explanations.containers import (
    SETTABLE,
    container_steps,
    explain_oom_kill,
)
from orchestra.features.diagnosis.control.explanations.mistakes import Symptoms, find_mistake
from orchestra.features.diagnosis.control.formatting import command, sentence, with_command
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import batch, core
from orchestra.pb import insight_v1_pb2 as pb

# With these reasons, a waiting container's message is the agent's own, and names images, objects and keys.
_QUOTABLE_REASONS: Final = (
    "ContainerCreating",
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
)


class Cause(NamedTuple):
    text: str
    # "" if only `why` can tell more.
    remedy: str = ""


def of_workload(workload: WorkloadOrCronJob) -> Cause:
    message = "" if isinstance(workload, batch.CronJob) else health.failure_message(workload)
    if not message:
        return Cause("")
    # The refusal of a webhook or a policy may quote the pod's variables.
    _, quota, amounts = message.partition("exceeded quota")
    return Cause(sentence(quota + amounts) or "Its pods are refused, or its rollout has timed out.")


def newest_failed(pods: Iterable[core.Pod], after: int) -> core.Pod | None:
    recent = (pod for pod in pods if pod.metadata.creationTimestamp.seconds >= after)
    return max(recent, key=lambda pod: pod.metadata.creationTimestamp.seconds, default=None)


def of_pod(pod: core.Pod, application: ObjectName, largest: Mapping[str, int]) -> Cause:
    """`largest` has the most of each resource that any node can give."""
    if not pod.spec.nodeName:
        return _of_unscheduled(pod, application, largest)
    if is_marked_node_lost(pod):
        return Cause(f"Its node {pod.spec.nodeName} does not answer.")
    if pod.status.reason == "Evicted":
        return Cause(f"Its pod was evicted. {sentence(pod.status.message)}")
    cleaned = core.Pod()
    cleaned.CopyFrom(pod)
    statuses = {
        it.name: it for it in (*cleaned.status.initContainerStatuses, *cleaned.status.containerStatuses)
    }
    for status in statuses.values():
        for state in (status.state, status.lastState):
            if state.HasField("terminated"):
                state.terminated.ClearField("message")
            if state.HasField("waiting") and state.waiting.reason not in _QUOTABLE_REASONS:
                state.waiting.ClearField("message")
    for step in container_steps(cleaned, application, events=()):
        spec = _container(pod, step.container)
        if mistake := find_mistake(Symptoms(pod, spec, statuses[step.container])):
            return _of_step(
                pod, pb.Step(container=spec.name, text=mistake.text, advice=[pb.Advice(text=mistake.advice)])
            )
        return _of_step(pod, step)
    return Cause("")


def _of_unscheduled(pod: core.Pod, application: ObjectName, largest: Mapping[str, int]) -> Cause:
    for wrong in find_wrong_units(pod.spec, largest):
        if wrong.is_too_large:
            amounts = {"requests": wrong.request, "limits": wrong.limit}
            flags = [f"--{name}={wrong.resource}={amount}" for name, amount in amounts.items() if amount]
            is_settable = application.kind in SETTABLE and wrong.container != WHOLE_POD
            change = command("set resources", application, "-c", wrong.container, *flags)
            return Cause(wrong.sentence, with_command("correct it", change if is_settable else ""))
    return Cause(sentence(unscheduled_message(pod)))


def of_oom_kill(pod: core.Pod, container: str, application: ObjectName) -> Cause:
    step = pb.Step(container=container)
    explain_oom_kill(step, pod, _container(pod, container), application)
    return _of_step(pod, step)


def _container(pod: core.Pod, name: str) -> core.Container:
    return next(
        (it for it in (*pod.spec.initContainers, *pod.spec.containers) if it.name == name), core.Container()
    )


def _of_step(pod: core.Pod, step: pb.Step) -> Cause:
    # The last advice of a step with a log is to read that, which `why` does.
    advice = step.advice[:-1] if step.log else step.advice
    remedy = with_command(advice[0].text, *advice[0].commands[:1]) if advice else ""
    return Cause(f"Container {step.container} on {pod.spec.nodeName}: {step.text}", remedy)
