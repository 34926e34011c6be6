"""Finds the workloads that have a dump command, whose output backups save."""

import json
import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.backups.model.backup_choices import Choices, applications_of, why_left_out
from orchestra.objects.pods.phases import FINISHED, PAUSED, STOPPED, requested_state
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.times import parse_duration_ns
from orchestra.objects.volumes import backups
from orchestra.objects.volumes.backups import DataSource, SavedVolume, settings_of
from orchestra.pb import core

NO_POD: Final = "its workload has no running pod"
_K8UP_COMMAND: Final = "k8up.io/backupcommand"
_CONTAINER_KEYS: Final = (
    backups.CONTAINER,
    "k8up.io/backupcommand-container",
    "kubectl.kubernetes.io/default-container",
)
_DEFAULT_TIMEOUT: Final = "1h"
# Without pipefail, `pg_dump | gzip` succeeds when pg_dump fails. An unknown option would end the shell.
_PIPEFAIL: Final = "(set -o pipefail) 2>/dev/null && set -o pipefail; "


class DumpCommand(NamedTuple):
    container: str
    arguments: list[str]
    timeout_seconds: float


def dump_sources(
    pods: Sequence[core.Pod], templates: Sequence[core.Pod], choices: Mapping[str, Choices]
) -> list[DataSource]:
    """Returns a dump for each workload with a command, and for each pod of a StatefulSet."""
    running = dumping_pods(pods)
    found = []
    for saved, pod in (
        {_entry_for(each): each for each in filter(_has_command, templates)} | running
    ).items():
        key = f"dump/{saved.workload}"
        applications = applications_of(pod)
        why = why_left_out(choices.get(saved.namespace, {}), key, [applications], "", is_default=False)
        source = DataSource(
            saved, "dump", backups.describe(saved), pod.spec.nodeName, why, None, key, applications
        )
        found.append(source if saved in running else source._replace(node="", left_out=why or NO_POD))
    return found


def dumping_pods(pods: Sequence[core.Pod]) -> dict[SavedVolume, core.Pod]:
    """Returns the pod that is best suited to run each dump. It may not be running."""
    candidates = defaultdict(list)
    for pod in pods:
        is_one_off = PROJECT_LABEL in pod.metadata.labels and not pod.metadata.ownerReferences
        is_down = pod.status.phase in FINISHED or _is_stopped_or_paused(pod)
        if _has_command(pod) and not is_down and not is_one_off:
            candidates[_entry_for(pod)].append(pod)

    def rank(pod: core.Pod) -> tuple[bool, bool, bool, str]:
        is_stopping = pod.metadata.HasField("deletionTimestamp")
        return pod.status.phase != "Running", is_stopping, not is_ready(pod), pod.metadata.name

    return {saved: min(each, key=rank) for saved, each in candidates.items()}


def _is_stopped_or_paused(pod: core.Pod) -> bool:
    """Whether a user has stopped or paused the container that would run a pod's dump."""
    named = (pod.metadata.annotations.get(key) for key in _CONTAINER_KEYS)
    name = next(filter(None, (*named, *(each.name for each in pod.spec.containers))), "")
    return requested_state(pod, name) in (STOPPED, PAUSED)


def _has_command(pod: core.Pod) -> bool:
    sections = (pod.metadata.annotations, pod.metadata.labels)
    return any(section.get(key) for section in sections for key in (backups.COMMAND, _K8UP_COMMAND))


def _entry_for(pod: core.Pod) -> SavedVolume:
    metadata = pod.metadata
    owner = next((each for each in metadata.ownerReferences if each.controller), None)
    is_service = PROJECT_LABEL in metadata.labels
    if owner is None or (owner.kind == "StatefulSet" and not is_service):
        return backups.dump_entry(metadata.namespace, "pod", metadata.name)
    kind = owner.kind.lower()
    name = owner.name
    if kind == "replicaset" and "pod-template-hash" in metadata.labels:
        kind = "deployment"
        name = name.removesuffix(f"-{metadata.labels['pod-template-hash']}")
    return backups.dump_entry(metadata.namespace, "service" if is_service else kind, name)


def command_of(pod: core.Pod) -> DumpCommand:
    """Parses the settings of one of the `dumping_pods`. Raises: BadRequest."""
    settings = settings_of(pod.metadata)
    container = next(filter(None, map(settings.get, _CONTAINER_KEYS)), pod.spec.containers[0].name)
    try:
        seconds = parse_duration_ns(settings.get(backups.TIMEOUT, _DEFAULT_TIMEOUT)) / NS_PER_SECOND
    except ValueError:
        seconds = 0
    if seconds <= 0:
        raise BadRequest(f"{backups.TIMEOUT} must be a duration, such as 30m")
    return DumpCommand(container, _arguments(settings), seconds)


def _arguments(settings: Mapping[str, str]) -> list[str]:
    text = settings.get(backups.COMMAND, "").strip()
    if not text:
        try:
            return shlex.split(settings.get(_K8UP_COMMAND, ""))
        except ValueError as error:
            raise BadRequest(f"{_K8UP_COMMAND}: {error}") from None
    try:
        words = json.loads(text)
    except (ValueError, RecursionError):
        # As in a Dockerfile, any other text is for the shell, in which `[` is a command.
        words = None
    if not isinstance(words, list):
        return ["sh", "-c", _PIPEFAIL + text]
    try:
        return list(core.ExecAction(command=words).command)
    except (TypeError, ValueError):
        raise BadRequest(f"{backups.COMMAND} must be a shell command, or a JSON array of strings") from None
