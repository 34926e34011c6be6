"""Adds to a finished chain of symptoms what lies behind them: a mistake, or the output of a deleted pod."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from orchestra.control.agents.deleted_pods import find_deleted_pods
from orchestra.control.controllers.storage.plans.missing_data import absent_claim_advice
from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.explanations.mistakes import Symptoms, find_mistake
from orchestra.features.diagnosis.control.formatting import command, did_you_mean, sentence
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.route_checks.sockets import PodId, SocketCache
from orchestra.features.diagnosis.control.route_checks.target_ports import ProbedEndpoint
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import kinds
from orchestra.objects.pods.references import SECRET, volume_and_env_references
from orchestra.objects.workloads.applications import ObjectName
from orchestra.objects.workloads.deleted_pods import has_failed, is_failure, main_run
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

_LOG_LINES: Final = 8
_SOCKETS_MAX_AGE_SECONDS: Final = 60.0
_SOCKETS_WAIT_SECONDS: Final = 1.0


class RootCauses:
    """Completes one explanation, with what its caller may read."""

    def __init__(self, sources: InsightSources, sockets: SocketCache, permissions: CallerPermissions) -> None:
        self._hub = sources.hub
        self._good_backups = sources.good_backups
        self._informers = sources.hub.informers
        self._sockets = sockets
        self._permissions = permissions

    async def complete(self, steps: Sequence[pb.Step]) -> pb.Explanation:
        """Returns the explanation with these steps, which it changes."""
        completed = []
        for step, following in zip_longest(steps, steps[1:]):
            completed.append(step)
            is_leaf = following is None or following.depth <= step.depth
            if step.state != pb.BAD or step.is_evidence or not is_leaf:
                continue
            if step.container:
                # The pod's own step comes first, and has its Events.
                events = next(each.events for each in steps if each.ref == step.ref)
                await self._complete_container(step, events)
            elif step.ref.kind == kinds.PERSISTENT_VOLUME_CLAIM.kind:
                await self._complete_claim(step)
            elif step.ref.kind == kinds.JOB.kind:
                completed += await self._deleted_pod_steps(step)
        return pb.Explanation(steps=completed)

    async def _complete_container(self, step: pb.Step, events: Sequence[pb.Mark]) -> None:
        pod = self._informers.find(kinds.POD, step.ref.namespace, step.ref.name)
        if pod is None:
            return
        specs = {each.name: each for each in (*pod.spec.initContainers, *pod.spec.containers)}
        for status in (*pod.status.initContainerStatuses, *pod.status.containerStatuses):
            if status.name != step.container or status.name not in specs:
                continue
            failures = [each.text for each in events if each.reason == "Unhealthy"]
            ports = await self._ports_of(pod) if failures else ((), ())
            if mistake := find_mistake(Symptoms(pod, specs[status.name], status, failures, *ports)):
                step.text = f"{mistake.text} {step.text}"
                del step.advice[:]
                step.advice.add(text=mistake.advice)
            elif advice := await self._reference_advice(pod, step.text.lower()):
                step.advice.add(text=advice)

    async def _ports_of(self, pod: core.Pod) -> tuple[Sequence[int], Sequence[int]]:
        """Returns the ports that are open at a pod's address, and at any address."""
        pod_id = PodId(pod.spec.nodeName, pod.metadata.uid)
        await self._sockets.refresh([pod_id], _SOCKETS_MAX_AGE_SECONDS, _SOCKETS_WAIT_SECONDS)
        found = self._sockets.get(pod_id)
        # Shared sockets include those of other tenants.
        if found is None or found.is_shared or not pod.status.podIP:
            return (), ()
        return ProbedEndpoint(pod, pod.status.podIP, 0, found).open_ports, [
            each.port for each in found.sockets
        ]

    async def _reference_advice(self, pod: core.Pod, message: str) -> str:
        """Returns advice if a node's message, in lower case, blames a ConfigMap or a Secret, and else ""."""
        namespace = pod.metadata.namespace
        for word, name in sorted(volume_and_env_references(pod)):
            kind = kinds.SECRET if word == SECRET else kinds.CONFIG_MAP
            if f'{word} "{name}" not found' in message:
                return await self._missing_advice(kind, namespace, name)
            if f" in {word} {namespace}/{name}." in message and await self._permissions.may_list(
                kind, namespace
            ):
                found = self._informers.of(kind).get(namespace, name)
                if isinstance(found, core.ConfigMap | core.Secret) and found.data:
                    keys = abbreviated_list(sorted(found.data))
                    return f"Add that key to the {kind.kind}, or use one that it has: {keys}."
        return ""

    async def _missing_advice(self, kind: kinds.Kind, namespace: str, name: str) -> str:
        is_listable = await self._permissions.may_list(kind, namespace)
        hint = did_you_mean(name, self._informers.of(kind).names(namespace) if is_listable else ())
        advice = f"Create the {kind.kind} {name} in the namespace {namespace}, or correct its name."
        return f"{advice} {hint}".rstrip()

    async def _complete_claim(self, step: pb.Step) -> None:
        kind = kinds.PERSISTENT_VOLUME_CLAIM
        claim = self._informers.find(kind, step.ref.namespace, step.ref.name)
        if claim is None:
            namespace = step.ref.namespace
            name = step.ref.name
            kept = VolumeCaches(self._informers).volumes_for(f"{namespace}/{name}")
            backups = await self._good_backups(namespace) if self._good_backups else ()
            advice = absent_claim_advice(namespace, name, kept, backups)
            step.advice.add(
                text=sentence(advice) if advice else await self._missing_advice(kind, namespace, name)
            )
        elif not claim.spec.volumeName and await self._permissions.may_list(kinds.STORAGE_CLASS):
            classes = sorted(self._informers.of(kinds.STORAGE_CLASS).names())
            if classes and claim.spec.storageClassName not in ("", *classes):
                step.text = f"Its StorageClass {claim.spec.storageClassName} does not exist here. {step.text}"
                step.advice.add(
                    text="Delete the claim, and create it again without `storageClassName`, or with one of "
                    f"these: {abbreviated_list(classes)}."
                )

    async def _deleted_pod_steps(self, step: pb.Step) -> list[pb.Step]:
        """Returns the steps for the last pod of a failed Job that has no pods left."""
        namespace = step.ref.namespace
        job = self._informers.find(kinds.JOB, namespace, step.ref.name)
        reading = Attributes("get", "", "pods", namespace, subresource="log")
        if job is None or not await self._permissions.may_list(kinds.POD, namespace):
            return []
        if not await self._permissions.has(reading):
            step.text += " You may not read the logs of its pods."
            return []
        # Unlike `has`, this reaches the audit log.
        await CALLER.get().require(reading)
        request = logs.DeletedPodsRequest(namespace=namespace, controller_uid=job.metadata.uid)
        found = await find_deleted_pods(self._hub, request, with_last_lines=True)
        if not found.pods:
            if found.missing_nodes:
                step.text += " The logs of its pods may be on a node that does not answer."
            return []
        return list(_steps_of_deleted(min(found.pods, key=lambda pod: not has_failed(pod)), step.depth + 1))


def _steps_of_deleted(pod: logs.DeletedPod, depth: int) -> Iterator[pb.Step]:
    name = ObjectName(pod.namespace, pod.name, kinds.POD.kind)
    text = f"It was on {pod.node}, and has been deleted. {sentence(pod.message)}".rstrip()
    yield pb.Step(depth=depth, ref=name.ref, state=pb.FAILED, text=text, is_deleted=True)
    if (run := main_run(pod)) is None:
        return
    if run.reason == "OOMKilled":
        text = "It was killed, because it ran out of memory."
    elif is_failure(run):
        text = f"It has ended with the exit code {run.exit_code}. {sentence(run.message)}".rstrip()
    else:
        text = "It has not failed by itself."
    step = pb.Step(
        depth=depth + 1, ref=name.ref, container=run.container, state=pb.FAILED, text=text, is_deleted=True
    )
    step.last_lines.extend(run.last_lines.rstrip().splitlines()[-_LOG_LINES:])
    if run.size_bytes:
        words = ["-c", run.container, *(["--previous"] if run.is_previous else [])]
        step.advice.add(text="Read what it printed.", commands=[command("logs", name, *words)])
    yield step
