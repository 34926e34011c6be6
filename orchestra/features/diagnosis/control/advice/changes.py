"""Proposes changes that might make a node accept an unschedulable pod, for the advice of `orchestra why`.

Each change addresses one RejectionReason. `search.py` combines the changes, and simulates them to see whether
they help.
"""

import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from typing import Final

from orchestra.control.scheduling.formatting import abbreviated_list, amount_text
from orchestra.control.scheduling.model.pod_shape import SCHEDULER_NAME, PodShape
from orchestra.control.scheduling.reasons import (
    HOSTNAME,
    UNSCHEDULABLE_TAINT,
    RejectionReason,
    requirement_text,
    unmet_requirements,
)
from orchestra.features.diagnosis.control.advice.commands import (
    edit_command,
    edited,
    patch_command,
    target_of,
)
from orchestra.features.diagnosis.control.advice.model import SimulatedCluster
from orchestra.features.diagnosis.control.advice.request_sizing import REQUEST_STEPS, Usages, measured_usage
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject, SpecEdit
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import JOB, POD, kind_of
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core

# Kubernetes or Orchestra manages the labels and taints with these prefixes, so the advice does not set or
# tolerate them. `_is_system_key` makes two exceptions.
_SYSTEM_PREFIXES: Final = ("kubernetes.io/", "k8s.io/", "orchestra.dev/")
# The advice never drops a pod's requirement on these node labels, since its image may not run on other nodes.
_PLATFORM_LABELS: Final = ("kubernetes.io/arch", "kubernetes.io/os")
# The advice never lowers another pod's request below this many times its measured usage.
_HEADROOM: Final = 2


class ChangeImpact(IntEnum):
    """How disruptive a change is. Combinations of changes are ranked by the sum of these values."""

    # The user only has to wait.
    WAIT = 1
    # The change restores the normal state, or measurements show that it is safe.
    SMALL = 2
    # It changes one setting, which the user may have chosen for a reason.
    SETTING = 3
    # It affects other pods, or drops a scheduling rule.
    WIDE = 4
    # It takes manual work, or is a guess.
    LARGE = 6
    # `search.py` proposes these two changes itself: more nodes, and fewer replicas.
    ADD_NODES = 9
    SCALE_DOWN = 12


@dataclass(frozen=True, slots=True)
class ProposedChange:
    """One change of the pods' spec, of the cluster, or of the workload."""

    # An imperative in lower case, such as "uncordon node-2".
    text: str
    impact: ChangeImpact
    # The arguments of the `orchestra` command that makes the change, or empty if there is none. A change that
    # sets the field `edit` has none, because `commands_of` builds one command for all such changes.
    command: Sequence[str] = ()
    # One of these three is set. It applies the change in a simulation: to the pods' spec, to the cluster, or
    # to the workload's replicas or rollout strategy.
    edit: SpecEdit | None = None
    edit_cluster: Callable[[SimulatedCluster], None] | None = None
    edit_subject: Callable[[SchedulingSubject], SchedulingSubject] | None = None


def commands_of(
    subject: SchedulingSubject, changes: Sequence[ProposedChange], namespace: str
) -> tuple[list[str], str]:
    """Returns the command lines for some changes, and a note on where to edit manually, or "" if not needed.

    `namespace` is the user's default namespace, which commands need not name.
    """
    lines = [change.command for change in changes if change.command]
    manual_note = ""
    edits = [change.edit for change in changes if change.edit]
    if subject.file:
        if edits or any(change.edit_subject for change in changes):
            manual_note = f"in {subject.file}"
    elif edits:
        if words := edit_command(subject, edited(subject.source, edits)):
            lines.append(words)
        elif kind_of(subject.source) not in (POD, JOB):
            manual_note = (
                f"in the template of {target_of(subject.source)}, whose waiting pods then have to be deleted"
            )
        else:
            manual_note = f"in the manifest of {target_of(subject.source)}, which has to be created again"
    # Omit `-n NAMESPACE` for the default namespace.
    lines = [words[:-2] if tuple(words[-2:]) == ("-n", namespace) else words for words in lines]
    return [shlex.join(["orchestra", *words, *subject.flags]) for words in lines], manual_note


def changes_for_blocker(reason: RejectionReason) -> Iterator[ProposedChange]:
    """Yields the changes for a reason that no choice of node can avoid, such as a scheduling gate."""
    if reason.kind == "gates":
        text = "remove the scheduling gates, if what they wait for is done"
        yield ProposedChange(text, ChangeImpact.SETTING, edit=lambda spec: spec.ClearField("schedulingGates"))
    elif reason.kind == "scheduler":
        text = f"set schedulerName to {SCHEDULER_NAME}"
        yield ProposedChange(
            text, ChangeImpact.SETTING, edit=lambda spec: setattr(spec, "schedulerName", SCHEDULER_NAME)
        )


class ChangeProposer:
    """Proposes changes for one pod. `model` must show the cluster as the scheduler sees it for that pod."""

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
        """Yields the changes that might remove one reason for which `node` rejects the pod.

        Lowering the requests of the pod itself is left to `search.py`.
        """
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
            case "home":
                yield ProposedChange(
                    f"choose {node}, which then gets the pod's Secrets",
                    ChangeImpact.LARGE,
                    edit=lambda spec: spec.nodeSelector.update({HOSTNAME: node}),
                )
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
        """Yields the option of waiting until the node's terminating pods are gone, if it has any."""
        pods = self._model.pods_on(node)
        if uids := [pod.metadata.uid for pod in pods if pod.metadata.HasField("deletionTimestamp")]:
            names = abbreviated_list(
                [self._model.display_name(self._pod.metadata.namespace, uid) for uid in uids]
            )

            def remove_pods(model: SimulatedCluster) -> None:
                for uid in uids:
                    model.set_pod(uid, pod=None)

            yield ProposedChange(
                f"wait for the end of {names} on {node}", ChangeImpact.WAIT, edit_cluster=remove_pods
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
            flags = () if is_new else ("--overwrite",)
            yield ProposedChange(
                f"label {node} with {key}={value}",
                ChangeImpact.SETTING if is_new else ChangeImpact.LARGE,
                ("label", "node", node, f"{key}={value}", *flags),
                edit_cluster=_node_change(node, lambda each: each.metadata.labels.update({key: value})),
            )
        if key not in _PLATFORM_LABELS:
            yield ProposedChange(
                f"stop requiring {reason.key}", ChangeImpact.WIDE, edit=partial(_drop_requirement, wanted)
            )

    def _volume_changes(self, node: str) -> Iterator[ProposedChange]:
        """Yields a move of the pod's volume to the node, if exactly one of its volumes is elsewhere."""
        storage = self._model.snapshot.storage
        if storage is None:
            return
        namespace = self._pod.metadata.namespace
        nodes = self._model.view.nodes
        # Only the volumes that Orchestra has provisioned can be moved between nodes.
        elsewhere = {
            claim: source for claim, source in storage.claim_nodes(self._pod).items() if source != node
        }
        if len(elsewhere) != 1:
            return
        ((claim, source),) = elsewhere.items()
        # The data can be copied only from a node that is ready.
        if source in nodes and nodes[source].ready:
            yield ProposedChange(
                f"move the data of the claim {claim} to {node}",
                ChangeImpact.WIDE,
                ("volume", "move", claim, "--to", node, "-n", namespace),
                edit_cluster=lambda model: model.during_trial(storage.moved(namespace, claim, node)),
            )

    def _resize_other_pod(self, reason: RejectionReason, node: str) -> Iterator[ProposedChange]:
        """Yields a resize of another pod on the node that frees just enough of the scarce resource.

        Among the pods that could free that much, it picks the one left with the most unused request.
        """
        resource = reason.key
        # The new request is a multiple of this step. Amounts are integers, such as millicores or bytes.
        step = REQUEST_STEPS.get(reason.key, 1)
        shortfall = reason.asked - reason.free
        # (margin above the usage, uid, index of the container with the largest request, new request, usage)
        options = []
        for pod in self._model.pods_on(node):
            use = measured_usage(resource, [pod], self._usages)
            is_mirror_pod = bool(mirrored_hash(pod))
            # A resize must keep the QoS class, so it cannot lower only the request of a Guaranteed pod.
            if use is None or pod.status.qosClass == "Guaranteed" or is_mirror_pod:
                continue
            requests = [amounts_of(each.resources.requests).get(resource, 0) for each in pod.spec.containers]
            lowered = (max(requests) - shortfall) // step * step
            if pod.metadata.uid not in self._subject_uids and lowered >= max(step, _HEADROOM * use.amount):
                options.append(
                    (lowered - use.amount, pod.metadata.uid, requests.index(max(requests)), lowered, use)
                )
        if not options:
            return
        _, uid, index, lowered, use = max(options, key=lambda each: each[:2])
        resized = copy_of(self._model.pods[uid])
        lower = amount_text(resource, lowered)
        metadata = resized.metadata
        container = resized.spec.containers[index]
        before = container.resources.requests[resource].string
        container.resources.requests[resource].string = lower
        changed = {"name": container.name, "resources": {"requests": {resource: lower}}}
        command = patch_command(resized, {"spec": {"containers": [changed]}}, "--subresource", "resize")
        name = self._model.display_name(self._pod.metadata.namespace, uid)
        duration = " until it is replaced" if metadata.ownerReferences else ""
        # A LimitRange or a quota may refuse the new request.
        if not self._model.admission_refusal(resized):
            yield ProposedChange(
                f"lower the {resource} request of the pod {name} on {node}, which {use.verb_phrase}, from "
                f"{before} to {lower}{duration}",
                ChangeImpact.WIDE,
                command,
                edit_cluster=lambda model: model.set_pod(uid, resized, node) if uid in model.pods else None,
            )


def _is_system_key(key: str) -> bool:
    """Whether Kubernetes or Orchestra manages a label or taint key.

    `node-role.*` and `topology.*` keys do not count, since administrators set them.
    """
    return any(prefix in key for prefix in _SYSTEM_PREFIXES) and not key.startswith(
        ("node-role.", "topology.")
    )


def _node_change(node: str, edit: Callable[[core.Node], None]) -> Callable[[SimulatedCluster], None]:
    return lambda model: model.edit_node(node, edit)


def _remove_taints(node: core.Node, keys: Sequence[str], effect: str = "") -> None:
    """Removes taints from a node, and also the cordon or the NotReady condition that they stand for."""
    kept = [each for each in node.spec.taints if each.key not in keys or effect not in ("", each.effect)]
    del node.spec.taints[:]
    node.spec.taints.extend(kept)
    if UNSCHEDULABLE_TAINT in keys:
        node.spec.unschedulable = False
    if NOT_READY_TAINT in keys:
        del node.status.conditions[:]
        node.status.conditions.add(type="Ready", status="True")


def _taint_changes(formatted: str, node: str) -> Iterator[ProposedChange]:
    """Yields the changes for an untolerated taint, which is given as `key=value:effect` or `key:effect`."""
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
    # With hostNetwork, every container port is a host port, so none can be dropped.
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
    # A topology key may have only one constraint for each value of whenUnsatisfiable, and only DoNotSchedule
    # allows minDomains.
    for each in constraints:
        if each.whenUnsatisfiable == "DoNotSchedule" and len(constraints) > 1:
            spec.topologySpreadConstraints.remove(each)
        elif each.whenUnsatisfiable == "DoNotSchedule":
            each.whenUnsatisfiable = "ScheduleAnyway"
            each.ClearField("minDomains")
