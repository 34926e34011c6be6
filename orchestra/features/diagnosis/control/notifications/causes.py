"""Names the cause of a node's or an application's problem for a message.

Unlike `why`, it uses no Events, logs, termination messages, or output of probes and hooks: programs print
secrets, and messages pass through other companies' servers.
"""

from typing import Final

from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.explanations.containers import container_steps
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import batch, core

# With these reasons, a waiting container's message is the agent's own, and names images, objects and keys.
_QUOTABLE_REASONS: Final = (
    "ContainerCreating",
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
)


def of_node(node: core.Node) -> str:
    condition = health.of_node(node).status if is_ready(node) else "Ready"
    return sentence(next((each.message for each in node.status.conditions if each.type == condition), ""))


def of_workload(workload: WorkloadOrCronJob) -> str:
    message = "" if isinstance(workload, batch.CronJob) else health.failure_message(workload)
    if not message:
        return ""
    # The refusal of a webhook or a policy may quote the pod's variables.
    _, quota, amounts = message.partition("exceeded quota")
    return sentence(quota + amounts) or "Its pods are refused, or its rollout has timed out."


def of_pod(pod: core.Pod, application: ObjectName) -> str:
    if not pod.spec.nodeName:
        return sentence(unscheduled_message(pod))
    if pod.status.reason == "Evicted":
        return f"Its pod was evicted. {sentence(pod.status.message)}"
    cleaned = core.Pod()
    cleaned.CopyFrom(pod)
    for status in (*cleaned.status.initContainerStatuses, *cleaned.status.containerStatuses):
        for state in (status.state, status.lastState):
            if state.HasField("terminated"):
                state.terminated.ClearField("message")
            if state.HasField("waiting") and state.waiting.reason not in _QUOTABLE_REASONS:
                state.waiting.ClearField("message")
    steps = container_steps(cleaned, application, events=())
    return f"Container {steps[0].container} on {pod.spec.nodeName}: {steps[0].text}" if steps else ""
