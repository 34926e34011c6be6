"""Proposes the changes that might remove a reason. Only a rehearsal shows whether they help."""

import shlex
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from functools import partial
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.commands import edit_command, edited, patch_command, target_of
from orchestra.control.scheduling.advice.formatting import abbreviated_list, amount_text
from orchestra.control.scheduling.advice.model import SimulatedCluster
from orchestra.control.scheduling.advice.reasons import (
    UNSCHEDULABLE_TAINT,
    RejectionReason,
    requirement_text,
    unmet_requirements,
)
from orchestra.control.scheduling.advice.request_sizing import REQUEST_STEPS, Usages, measured_usage
from orchestra.control.scheduling.advice.subject import SchedulingSubject, SpecEdit
from orchestra.control.scheduling.model.pod_shape import SCHEDULER_NAME, PodShape
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import JOB, POD, kind_of
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core

# Labels and taints with these words in their prefix state facts about a machine, which no command changes.
_SYSTEM_PREFIXES: Final = ("kubernetes.io/", "k8s.io/", "orchestra.dev/")
# A pod that ignores these labels passes the filters, but its image does not run.
_PLATFORM: Final = ("kubernetes.io/arch", "kubernetes.io/os")
# Advice leaves a running pod at least this many times what it has used.
_HEADROOM: Final = 2


class ChangeImpact(IntEnum):
    """How much a change disturbs, from nothing to giving up."""

    WAIT = 1
    # It restores a usual state, or is safe by measurements.
    SMALL = 2
    # It changes one setting, which somebody may have had a reason for.
    SETTING = 3
    # It affects other pods, or gives up a rule.
    WIDE = 4
    # It takes work by hand, or is a guess.
    LARGE = 6
    ADD_NODES = 9
    SCALE_DOWN = 12


@dataclass(frozen=True, slots=True)
class ProposedChange:
    """One change of the pods' spec, of the cluster, or of the workload."""

    # An imperative without a capital, such as "uncordon pi2".
    text: str
    impact: ChangeImpact
    # The words that follow `orchestra`. An edit has none, because one command makes all edits of an advice.
    command: Sequence[str] = ()
    edit: SpecEdit | None = None
    edit_cluster: Callable[[SimulatedCluster], None] | None = None
    edit_subject: Callable[[SchedulingSubject], SchedulingSubject] | None = None


def commands_of(
    subject: SchedulingSubject, changes: Sequence[ProposedChange], namespace: str
) -> tuple[list[str], str]:
    """Returns the commands for some changes, and how to make the edits that no command makes, or "".

    `namespace` is the one that commands need not name.
    """
    lines = [change.command for change in changes if change.command]
    manual_note = ""
    edits = [change.edit for change in changes if change.edit]
    if subject.file:
        manual_note = f"in {subject.file}" * bool(edits or any(change.edit_subject for change in changes))
    elif edits and (words := edit_command(subject, edited(subject.source, edits))):
        lines.append(words)
    elif edits and kind_of(subject.source) not in (POD, JOB):
        manual_note = (
            f"in the template of {target_of(subject.source)}, whose waiting pods then have to be deleted"
        )
    elif edits:
        manual_note = f"in the manifest of {target_of(subject.source)}, which has to be created again"
    lines = [words[:-2] if tuple(words[-2:]) == ("-n", namespace) else words for words in lines]
    return [shlex.join(["orchestra", *words, *subject.flags]) for words in lines], manual_note


def changes_for_blocker(reason: RejectionReason) -> Iterator[ProposedChange]:
    """Yields the changes for something that keeps a pod off all nodes."""
    if reason.kind == "gates":
        text = "remove the scheduling gates, if what they wait for is done"
        yield ProposedChange(text, ChangeImpact.SETTING, edit=lambda spec: spec.ClearField("schedulingGates"))
    elif reason.kind == "scheduler":
        text = f"set schedulerName to {SCHEDULER_NAME}"
        yield ProposedChange(
            text, ChangeImpact.SETTING, edit=lambda spec: setattr(spec, "schedulerName", SCHEDULER_NAME)
        )


class ChangeProposer:
    """Proposes changes for the reasons of one pod, on the model as that pod finds it."""

    def __init__(
        self,
        model: SimulatedCluster,
        subject: SchedulingSubject,
        pod: core.Pod,
        shape: PodShape,
        usages: Usages,
    ) -> None:
        self._model = model
        self._pod = pod
        self._shape = shape
        self._usages = usages
        self._subject_uids = {each.metadata.uid for each in (*subject.placed, *subject.outdated)}

    def changes(self, reason: RejectionReason, node: str) -> Iterator[ProposedChange]:
        """Yields the changes for one reason of a node, apart from lower requests of the pod itself."""
        match reason.kind:
            case "cordon":
                uncordon = _node_change(node, partial(_remove_taints, keys=(UNSCHEDULABLE_TAINT,)))
                yield ProposedChange(
                    f"uncordon {node}", ChangeImpact.SMALL, ("uncordon", node), edit_cluster=uncordon
                )
            case "ready":
                revive = _node_change(
                    node, partial(_remove_taints, keys=(NOT_READY_TAINT, UNREACHABLE_TAINT))
                )
                yield ProposedChange(f"bring {node} back", ChangeImpact.SETTING, edit_cluster=revive)
            case "taint":
                yield from _taint_changes(reason.key, node)
            case "label":
                yield from self._label_changes(reason, node)
            case "resource":
                yield from self._resize_other_pod(reason, node)
            case "port":
                yield ProposedChange(
                    f"give up the hostPort {reason.key}",
                    ChangeImpact.LARGE,
                    edit=partial(_drop_host_port, reason.key),
                )
            case "volume":
                yield from self._volume_changes(node)
            case "affinity" | "antiAffinity":
                word = "affinity"
                field = "podAffinity"
                if reason.kind == "antiAffinity":
                    word = "anti-affinity"
                    field = "podAntiAffinity"
                text = f"make the {word} over {reason.key} preferred instead of required"
                yield ProposedChange(
                    text, ChangeImpact.WIDE, edit=partial(_make_preferred, field, reason.key)
                )
            case "spread":
                text = f"set whenUnsatisfiable to ScheduleAnyway in the spread over {reason.key}"
                yield ProposedChange(text, ChangeImpact.WIDE, edit=partial(_spread_anyway, reason.key))

    def wait_for_terminating(self, node: str) -> Iterator[ProposedChange]:
        """Yields the change that comes by itself: the pods of a node that are being deleted end."""
        pods = self._model.pods_on(node)
        if uids := [pod.metadata.uid for pod in pods if pod.metadata.HasField("deletionTimestamp")]:
            names = abbreviated_list(
                [self._model.display_name(self._pod.metadata.namespace, uid) for uid in uids]
            )

            def end(model: SimulatedCluster) -> None:
                for uid in uids:
                    model.set_pod(uid, None)

            yield ProposedChange(
                f"wait for the end of {names} on {node}", ChangeImpact.WAIT, edit_cluster=end
            )

    def _label_changes(self, reason: RejectionReason, node: str) -> Iterator[ProposedChange]:
        view = self._model.view.nodes[node]
        wanted = next(
            each for each in unmet_requirements(self._shape, view) if requirement_text(each) == reason.key
        )
        key = wanted.key
        if not _is_system_key(key) and key != "metadata.name" and wanted.operator in ("In", "Exists"):
            value = next(iter(wanted.values), "true")
            is_new = key not in view.labels
            yield ProposedChange(
                f"label {node} with {key}={value}",
                ChangeImpact.SETTING if is_new else ChangeImpact.LARGE,
                ("label", "node", node, f"{key}={value}", *["--overwrite"] * (not is_new)),
                edit_cluster=_node_change(node, lambda each: each.metadata.labels.update({key: value})),
            )
        if key not in _PLATFORM:
            yield ProposedChange(
                f"stop requiring {reason.key}", ChangeImpact.WIDE, edit=partial(_drop_requirement, wanted)
            )

    def _volume_changes(self, node: str) -> Iterator[ProposedChange]:
        storage = self._model.facts.storage
        namespace = self._pod.metadata.namespace
        nodes = self._model.view.nodes
        away = {c: home for c, home in storage.homes(self._pod).items() if home != node} if storage else {}
        # The data can be copied only from a node that is ready.
        if storage and len(away) == 1 and all(home in nodes and nodes[home].ready for home in away.values()):
            (claim,) = away
            yield ProposedChange(
                f"move the data of the claim {claim} to {node}",
                ChangeImpact.WIDE,
                ("volume", "move", claim, "--to", node, "-n", namespace),
                edit_cluster=lambda model: model.during_trial(storage.moved(namespace, claim, node)),
            )

    def _resize_other_pod(self, reason: RejectionReason, node: str) -> Iterator[ProposedChange]:
        """Yields a resize of the pod on the node that asks the most beyond what it has used."""
        resource = reason.key
        step = REQUEST_STEPS.get(reason.key, 1)
        spare = []
        for pod in self._model.pods_on(node):
            use = measured_usage(resource, [pod], self._usages)
            # A resize must keep the class of service, and so cannot lower only the request of such a pod.
            if use is None or pod.status.qosClass == "Guaranteed" or mirrored_hash(pod):
                continue
            asked = [amounts_of(each.resources.requests).get(resource, 0) for each in pod.spec.containers]
            left = (max(asked) - (reason.asked - reason.free)) // step * step
            if pod.metadata.uid not in self._subject_uids and left >= max(step, _HEADROOM * use.amount):
                spare.append((left - use.amount, pod.metadata.uid, asked.index(max(asked)), left, use))
        if not spare:
            return
        _, uid, index, left, use = max(spare, key=lambda each: each[:2])
        resized = copy_of(self._model.pods[uid])
        lower = amount_text(resource, left)
        metadata = resized.metadata
        container = resized.spec.containers[index]
        before = container.resources.requests[resource].string
        container.resources.requests[resource].string = lower
        changed = {"name": container.name, "resources": {"requests": {resource: lower}}}
        command = patch_command(resized, {"spec": {"containers": [changed]}}, "--subresource", "resize")
        name = self._model.display_name(self._pod.metadata.namespace, uid)
        if not self._model.admission_refusal(resized):
            yield ProposedChange(
                f"lower the {resource} request of the pod {name} on {node}, which {use.verb_phrase}, from "
                f"{before} to {lower}" + " until it is replaced" * bool(metadata.ownerReferences),
                ChangeImpact.WIDE,
                command,
                edit_cluster=lambda model: model.set_pod(uid, resized, node) if uid in model.pods else None,
            )


def _is_system_key(key: str) -> bool:
    return any(prefix in key for prefix in _SYSTEM_PREFIXES) and not key.startswith(
        ("node-role.", "topology.")
    )


def _node_change(node: str, edit: Callable[[core.Node], None]) -> Callable[[SimulatedCluster], None]:
    return lambda model: model.edit_node(node, edit)


def _remove_taints(node: core.Node, keys: Sequence[str], effect: str = "") -> None:
    """Removes taints from a node, together with the state that they stand for."""
    kept = [each for each in node.spec.taints if each.key not in keys or effect not in ("", each.effect)]
    del node.spec.taints[:]
    node.spec.taints.extend(kept)
    if UNSCHEDULABLE_TAINT in keys:
        node.spec.unschedulable = False
    if NOT_READY_TAINT in keys:
        del node.status.conditions[:]
        node.status.conditions.add(type="Ready", status="True")


def _taint_changes(formatted: str, node: str) -> Iterator[ProposedChange]:
    pair, _, effect = formatted.rpartition(":")
    key, _, value = pair.partition("=")
    remove = _node_change(node, partial(_remove_taints, keys=(key,), effect=effect))
    if _is_system_key(key):
        yield ProposedChange(
            f"end what causes the taint {key} on {node}", ChangeImpact.LARGE, edit_cluster=remove
        )
        return
    toleration = core.Toleration(
        key=key, effect=effect, value=value or None, operator=None if value else "Exists"
    )
    yield ProposedChange(
        f"tolerate {formatted}", ChangeImpact.SETTING, edit=lambda spec: spec.tolerations.append(toleration)
    )
    command = ("taint", "node", node, f"{key}:{effect}-")
    yield ProposedChange(
        f"remove the taint {formatted} from {node}", ChangeImpact.WIDE, command, edit_cluster=remove
    )


def _drop_requirement(wanted: core.NodeSelectorRequirement, spec: core.PodSpec) -> None:
    if wanted.operator == "In" and wanted.values == [spec.nodeSelector.get(wanted.key)]:
        del spec.nodeSelector[wanted.key]
    field: Final = "requiredDuringSchedulingIgnoredDuringExecution"
    for term in getattr(spec.affinity.nodeAffinity, field).nodeSelectorTerms:
        if wanted in term.matchExpressions:
            term.matchExpressions.remove(wanted)
            # An empty term would match no node.
            if not term.matchExpressions and not term.matchFields:
                spec.affinity.nodeAffinity.ClearField(field)
                return


def _drop_host_port(formatted: str, spec: core.PodSpec) -> None:
    # On the node's network, every port of a container is a port of the host.
    if not spec.hostNetwork:
        for port in long_running_ports(spec):
            if f"{port.hostPort}/{port.protocol or 'TCP'}" == formatted:
                port.ClearField("hostPort")


def _make_preferred(field: str, key: str, spec: core.PodSpec) -> None:
    rules = getattr(spec.affinity, field)
    for term in list(rules.requiredDuringSchedulingIgnoredDuringExecution):
        if term.topologyKey == key:
            rules.preferredDuringSchedulingIgnoredDuringExecution.add(weight=100, podAffinityTerm=term)
            rules.requiredDuringSchedulingIgnoredDuringExecution.remove(term)


def _spread_anyway(key: str, spec: core.PodSpec) -> None:
    constraints = [each for each in spec.topologySpreadConstraints if each.topologyKey == key]
    # A key may have only one constraint of each sort, and only a required one may have minDomains.
    for each in constraints:
        if each.whenUnsatisfiable == "DoNotSchedule" and len(constraints) > 1:
            spec.topologySpreadConstraints.remove(each)
        elif each.whenUnsatisfiable == "DoNotSchedule":
            each.whenUnsatisfiable = "ScheduleAnyway"
            each.ClearField("minDomains")
