"""Explains in sentences why a container is not ready, and suggests a command that helps. It does no I/O.

A step is BAD if the container needs attention, and BUSY if it is still starting. The suggested commands
change the pod's application.
"""

import signal
from collections.abc import Iterable, Sequence
from typing import Final

from orchestra.control.scheduling.formatting import amount_text, count_text
from orchestra.features.diagnosis.control.formatting import command, sentence
from orchestra.images.oci.errors import STORAGE_FAILURE
from orchestra.objects.pods.network import long_running_ports, nodes_sharing_ports
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

_PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")
_STARTING: Final = ("", "ContainerCreating", "PodInitializing")
_SETUP_FAILURES: Final = (
    "FailedAttachVolume",
    "FailedMount",
    "FailedMapVolume",
    "FailedCreatePodSandBox",
    "FailedAllocateDevices",
    "FailedPrepareDynamicResources",
)
# The workloads whose pods `orchestra set` can change.
SETTABLE: Final = (
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "ReplicaSet",
    "ReplicationController",
    "CronJob",
)
_SIGNALS: Final = {each.value: each.name for each in signal.Signals}


def container_steps(pod: core.Pod, application: ObjectName, events: Sequence[pb.Mark]) -> list[pb.Step]:
    """Returns a step for each container that makes a pod unhealthy.

    `events` are the pod's warnings, the newest first.
    """
    specs = {each.name: each for each in (*pod.spec.initContainers, *pod.spec.containers)}
    steps = []
    for statuses in (pod.status.initContainerStatuses, pod.status.containerStatuses):
        for status in statuses:
            step = pb.Step(ref=ObjectName.of(pod).ref, container=status.name, state=pb.BAD)
            if status.name in specs and _explain(step, pod, specs[status.name], status, application, events):
                steps.append(step)
                if statuses is pod.status.initContainerStatuses:
                    # All later containers wait for this one.
                    return steps
    # `steps` may include ready containers that crashed earlier. Drop them if an unready container has a step.
    unready = {each.name for each in pod.status.containerStatuses if not each.ready}
    return [step for step in steps if step.container in unready] or steps


def may_lack_port(pod: core.Pod, step: pb.Step) -> bool:
    """Whether a step is about a crashed container that wants a port of a node of `orchestra up`."""
    # Only the nodes of a cluster on one machine have loopback addresses.
    uses_machine_address = pod.status.podIP.startswith("127.")
    wants_node_port = pod.spec.hostNetwork or any(port.hostPort for port in long_running_ports(pod.spec))
    has_crashed = any(
        status.name == step.container and ended.reason == "Error"
        for status in (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
        for ended in (status.state.terminated, status.lastState.terminated)
    )
    return uses_machine_address and wants_node_port and has_crashed


def shared_ports_advice(pod: core.Pod, nodes: Iterable[core.Node]) -> list[pb.Advice]:
    """Returns a hint if the pod's node shares the ports of its machine with other nodes."""
    sharing = nodes_sharing_ports(nodes)
    if pod.spec.nodeName not in sharing:
        return []
    text = (
        f"Its port may be taken: {len(sharing)} nodes share the ports of one machine, so only one of their "
        "pods can listen on 0.0.0.0 at each port. Run `orchestra up` as root and without --shared-ports, or "
        "with --agents=1, or have the program listen on $HOST."
    )
    return [pb.Advice(text=text)]


def _explain(
    step: pb.Step,
    pod: core.Pod,
    spec: core.Container,
    status: core.ContainerStatus,
    application: ObjectName,
    events: Sequence[pb.Mark],
) -> bool:
    """Fills a step, and returns whether there is anything to report about the container."""
    state = status.state
    waiting = status.state.waiting
    ended = state.terminated if state.HasField("terminated") else status.lastState.terminated
    probe_failure = next((each.text for each in events if each.reason == "Unhealthy"), "")
    if state.HasField("terminated") and ended.reason == "Completed" and not status.restartCount:
        return False
    if waiting.reason in _PULL_FAILURES:
        failure = next(
            (each.text for each in events if each.reason == "Failed" and spec.image in each.text), ""
        )
        step.text = f"Its image {spec.image} cannot be fetched. {sentence(failure or waiting.message)}"
        if STORAGE_FAILURE in step.text:
            step.advice.add(text=f"Run `orchestra doctor` on node {pod.spec.nodeName} to check its disk.")
        else:
            _advise_change(
                step, application, "Check the image's name and tag.", "set image", f"{spec.name}=IMAGE"
            )
    elif waiting.reason not in (*_STARTING, "CrashLoopBackOff"):
        step.text = f"It cannot be started. {sentence(waiting.message or waiting.reason)}"
    elif state.HasField("running") and not status.ready and (probe_failure or not status.restartCount):
        step.text = f"It runs, and is not ready. {sentence(probe_failure)}".strip()
        step.state = pb.BAD if probe_failure else pb.BUSY
        # `log` asks the client to show a log: that of the container's "current" run, or its "previous" one.
        step.log = "current"
    elif state.HasField("terminated") or status.lastState.HasField("terminated"):
        _explain_end(step, pod, spec, status, ended, application)
        if "Liveness" in probe_failure or "Startup" in probe_failure:
            step.text += f" {sentence(probe_failure)}"
    elif status.ready:
        return False
    elif failure := next((each.text for each in events if each.reason in _SETUP_FAILURES), ""):
        step.text = f"It cannot be created. {sentence(waiting.message or failure)}"
    else:
        step.state = pb.BUSY
        step.text = f"It is being created. {sentence(waiting.message)}".strip()
    return True


def _explain_end(
    step: pb.Step,
    pod: core.Pod,
    spec: core.Container,
    status: core.ContainerStatus,
    ended: core.ContainerStateTerminated,
    application: ObjectName,
) -> None:
    if ended.reason == "OOMKilled":
        explain_oom_kill(step, pod, spec, application)
    elif ended.reason == "StartError":
        step.text = "Its command cannot be started."
    # An exit code of 128 + N means that the process was killed by the signal N.
    elif name := _SIGNALS.get(ended.signal or ended.exitCode - 128):
        step.text = f"It was ended by {name}, with the exit code {ended.exitCode}."
    else:
        step.text = f"It has ended with the exit code {ended.exitCode}."
    if ended.message:
        step.text += f" {sentence(ended.message[:500])}"
    if status.restartCount:
        is_looping = status.state.waiting.reason == "CrashLoopBackOff"
        again = ", and waits longer before each new start (CrashLoopBackOff)" if is_looping else ""
        step.text += f" It has been restarted {count_text(status.restartCount, 'time')}{again}."
    if ended.reason == "StartError":
        return
    # The run that has ended is the previous one if the container is running again, or waits to.
    step.log = "current" if status.state.HasField("terminated") else "previous"
    words = ["-c", spec.name]
    if step.log == "previous":
        words.append("--previous")
    step.advice.add(
        text="Read what it printed.", commands=[command("logs", ObjectName.from_ref(step.ref), *words)]
    )


def explain_oom_kill(step: pb.Step, pod: core.Pod, spec: core.Container, application: ObjectName) -> None:
    """Names the memory limits that can have caused the kill: the container's and the pod-level one."""
    # Both limits are in bytes.
    limit = amounts_of(spec.resources.limits).get("memory", 0)
    pod_limit = amounts_of(pod.spec.resources.limits).get("memory", 0)
    causes = []
    if limit:
        causes.append(f"it needed more than its limit of {amount_text('memory', limit)} of memory")
        flags = "-c", spec.name, f"--limits=memory={amount_text('memory', 2 * limit)}"
        # The API refuses a container's limit above that of its pod.
        if not pod_limit or 2 * limit <= pod_limit:
            text = "Give it more memory, unless it leaks."
            _advise_change(step, application, text, "set resources", *flags)
    if pod_limit:
        amount = amount_text("memory", pod_limit)
        causes.append(f"its pod needed more than the pod-level limit of {amount} of memory")
        text = "Raise the pod's spec.resources.limits.memory, unless a container leaks."
        _advise_change(step, application, text, "edit")
    cause = ", or ".join(causes) or "it needed more memory than its node had left"
    step.text = f"It was killed, because {cause}."


def _advise_change(step: pb.Step, application: ObjectName, text: str, verb: str, *words: str) -> None:
    commands = [command(verb, application, *words)] if application.kind in SETTABLE else []
    step.advice.add(text=text, commands=commands)
