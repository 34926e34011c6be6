"""Proposes the changes that might remove a reason. Only a rehearsal shows whether they help."""

import shlex
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from functools import partial
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.commands import edit_words, edited, patch_words, target_of
from orchestra.control.scheduling.advice.formatting import amount_text, some
from orchestra.control.scheduling.advice.model import Model
from orchestra.control.scheduling.advice.reasons import (
    UNSCHEDULABLE_TAINT,
    Reason,
    requirement_text,
    unmet,
)
from orchestra.control.scheduling.advice.request_sizing import STEPS, Usages, use_of
from orchestra.control.scheduling.advice.subject import Edit, Subject
from orchestra.control.scheduling.model.pod_shape import SCHEDULER_NAME, PodShape
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import JOB, POD, kind_of
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import core

# Labels and taints with these words in their prefix state facts about a machine, which no command changes.
_OWNED: Final = ("kubernetes.io/", "k8s.io/", "orchestra.dev/")
# A pod that ignores these labels passes the filters, but its image does not run.
_PLATFORM: Final = ("kubernetes.io/arch", "kubernetes.io/os")
# Advice leaves a running pod at least this many times what it has used.
_HEADROOM: Final = 2


class Size(IntEnum):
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
    MACHINE = 9
    FEWER = 12


@dataclass(frozen=True, slots=True)
class Change:
    """One change of the pods' spec, of the cluster, or of the workload."""

    # An imperative without a capital, such as "uncordon pi2".
    text: str
    size: Size
    # The words that follow `orchestra`. An edit has none, because one command makes all edits of an advice.
    command: Sequence[str] = ()
    edit: Edit | None = None
    cluster: Callable[[Model], None] | None = None
    workload: Callable[[Subject], Subject] | None = None


def commands_of(subject: Subject, changes: Sequence[Change], namespace: str) -> tuple[list[str], str]:
    """Returns the commands for some changes, and how to make the edits that no command makes, or "".

    `namespace` is the one that commands need not name.
    """
    lines = [change.command for change in changes if change.command]
    by_hand = ""
    edits = [change.edit for change in changes if change.edit]
    if subject.file:
        by_hand = f"in {subject.file}" * bool(edits or any(change.workload for change in changes))
    elif edits and (words := edit_words(subject, edited(subject.source, edits))):
        lines.append(words)
    elif edits and kind_of(subject.source) not in (POD, JOB):
        by_hand = (
            f"in the template of {target_of(subject.source)}, whose waiting pods then have to be deleted"
        )
    elif edits:
        by_hand = f"in the manifest of {target_of(subject.source)}, which has to be created again"
    lines = [words[:-2] if tuple(words[-2:]) == ("-n", namespace) else words for words in lines]
    return [shlex.join(["orchestra", *words, *subject.flags]) for words in lines], by_hand


def for_hold(reason: Reason) -> Iterator[Change]:
    """Yields the changes for something that keeps a pod off all nodes."""
    if reason.kind == "gates":
        text = "remove the scheduling gates, if what they wait for is done"
        yield Change(text, Size.SETTING, edit=lambda spec: spec.ClearField("schedulingGates"))
    elif reason.kind == "scheduler":
        text = f"set schedulerName to {SCHEDULER_NAME}"
        yield Change(text, Size.SETTING, edit=lambda spec: setattr(spec, "schedulerName", SCHEDULER_NAME))


class Proposer:
    """Proposes changes for the reasons of one pod, on the model as that pod finds it."""

    def __init__(
        self, model: Model, subject: Subject, pod: core.Pod, shape: PodShape, usages: Usages
    ) -> None:
        self._model = model
        self._pod = pod
        self._shape = shape
        self._usages = usages
        self._own = {each.metadata.uid for each in (*subject.placed, *subject.outdated)}

    def changes(self, reason: Reason, node: str) -> Iterator[Change]:
        """Yields the changes for one reason of a node, apart from lower requests of the pod itself."""
        match reason.kind:
            case "cordon":
                uncordon = _of_node(node, partial(_restore, keys=(UNSCHEDULABLE_TAINT,)))
                yield Change(f"uncordon {node}", Size.SMALL, ("uncordon", node), cluster=uncordon)
            case "ready":
                revive = _of_node(node, partial(_restore, keys=(NOT_READY_TAINT, UNREACHABLE_TAINT)))
                yield Change(f"bring {node} back", Size.SETTING, cluster=revive)
            case "taint":
                yield from _for_taint(reason.key, node)
            case "label":
                yield from self._for_label(reason, node)
            case "resource":
                yield from self._for_neighbour(reason, node)
            case "port":
                yield Change(
                    f"give up the hostPort {reason.key}", Size.LARGE, edit=partial(_no_port, reason.key)
                )
            case "volume":
                yield from self._for_volumes(node)
            case "affinity" | "antiAffinity":
                word = "affinity"
                field = "podAffinity"
                if reason.kind == "antiAffinity":
                    word = "anti-affinity"
                    field = "podAntiAffinity"
                text = f"make the {word} over {reason.key} preferred instead of required"
                yield Change(text, Size.WIDE, edit=partial(_prefer, field, reason.key))
            case "spread":
                text = f"set whenUnsatisfiable to ScheduleAnyway in the spread over {reason.key}"
                yield Change(text, Size.WIDE, edit=partial(_spread_anyway, reason.key))

    def waiting(self, node: str) -> Iterator[Change]:
        """Yields the change that comes by itself: the pods of a node that are being deleted end."""
        pods = self._model.pods_on(node)
        if uids := [pod.metadata.uid for pod in pods if pod.metadata.HasField("deletionTimestamp")]:
            names = some([self._model.name_in(self._pod.metadata.namespace, uid) for uid in uids])

            def end(model: Model) -> None:
                for uid in uids:
                    model.set_pod(uid, None)

            yield Change(f"wait for the end of {names} on {node}", Size.WAIT, cluster=end)

    def _for_label(self, reason: Reason, node: str) -> Iterator[Change]:
        view = self._model.view.nodes[node]
        wanted = next(each for each in unmet(self._shape, view) if requirement_text(each) == reason.key)
        key = wanted.key
        if not _is_owned(key) and key != "metadata.name" and wanted.operator in ("In", "Exists"):
            value = next(iter(wanted.values), "true")
            is_new = key not in view.labels
            yield Change(
                f"label {node} with {key}={value}",
                Size.SETTING if is_new else Size.LARGE,
                ("label", "node", node, f"{key}={value}", *["--overwrite"] * (not is_new)),
                cluster=_of_node(node, lambda each: each.metadata.labels.update({key: value})),
            )
        if key not in _PLATFORM:
            yield Change(f"stop requiring {reason.key}", Size.WIDE, edit=partial(_not_require, wanted))

    def _for_volumes(self, node: str) -> Iterator[Change]:
        storage = self._model.facts.storage
        namespace = self._pod.metadata.namespace
        nodes = self._model.view.nodes
        away = {c: home for c, home in storage.homes(self._pod).items() if home != node} if storage else {}
        # The data can be copied only from a node that is ready.
        if storage and len(away) == 1 and all(home in nodes and nodes[home].ready for home in away.values()):
            (claim,) = away
            yield Change(
                f"move the data of the claim {claim} to {node}",
                Size.WIDE,
                ("volume", "move", claim, "--to", node, "-n", namespace),
                cluster=lambda model: model.during_trial(storage.moved(namespace, claim, node)),
            )

    def _for_neighbour(self, reason: Reason, node: str) -> Iterator[Change]:
        """Yields a resize of the pod on the node that asks the most beyond what it has used."""
        resource = reason.key
        step = STEPS.get(reason.key, 1)
        spare = []
        for pod in self._model.pods_on(node):
            use = use_of(resource, [pod], self._usages)
            # A resize must keep the class of service, and so cannot lower only the request of such a pod.
            if use is None or pod.status.qosClass == "Guaranteed" or mirrored_hash(pod):
                continue
            asked = [amounts_of(each.resources.requests).get(resource, 0) for each in pod.spec.containers]
            left = (max(asked) - (reason.asked - reason.free)) // step * step
            if pod.metadata.uid not in self._own and left >= max(step, _HEADROOM * use.amount):
                spare.append((left - use.amount, pod.metadata.uid, asked.index(max(asked)), left, use))
        if not spare:
            return
        _, uid, index, left, use = max(spare, key=lambda each: each[:2])
        resized = copy_of(self._model.pods[uid])
        lower = amount_text(resource, left)
        its = resized.metadata
        container = resized.spec.containers[index]
        before = container.resources.requests[resource].string
        container.resources.requests[resource].string = lower
        changed = {"name": container.name, "resources": {"requests": {resource: lower}}}
        command = patch_words(resized, {"spec": {"containers": [changed]}}, "--subresource", "resize")
        name = self._model.name_in(self._pod.metadata.namespace, uid)
        if not self._model.admission_refusal(resized):
            yield Change(
                f"lower the {resource} request of the pod {name} on {node}, which {use.predicate}, from "
                f"{before} to {lower}" + " until it is replaced" * bool(its.ownerReferences),
                Size.WIDE,
                command,
                cluster=lambda model: model.set_pod(uid, resized, node) if uid in model.pods else None,
            )


def _is_owned(key: str) -> bool:
    return any(prefix in key for prefix in _OWNED) and not key.startswith(("node-role.", "topology."))


def _of_node(node: str, edit: Callable[[core.Node], None]) -> Callable[[Model], None]:
    return lambda model: model.edit_node(node, edit)


def _restore(node: core.Node, keys: Sequence[str], effect: str = "") -> None:
    """Removes taints from a node, together with the state that they stand for."""
    kept = [each for each in node.spec.taints if each.key not in keys or effect not in ("", each.effect)]
    del node.spec.taints[:]
    node.spec.taints.extend(kept)
    if UNSCHEDULABLE_TAINT in keys:
        node.spec.unschedulable = False
    if NOT_READY_TAINT in keys:
        del node.status.conditions[:]
        node.status.conditions.add(type="Ready", status="True")


def _for_taint(written: str, node: str) -> Iterator[Change]:
    pair, _, effect = written.rpartition(":")
    key, _, value = pair.partition("=")
    remove = _of_node(node, partial(_restore, keys=(key,), effect=effect))
    if _is_owned(key):
        yield Change(f"end what causes the taint {key} on {node}", Size.LARGE, cluster=remove)
        return
    toleration = core.Toleration(
        key=key, effect=effect, value=value or None, operator=None if value else "Exists"
    )
    yield Change(f"tolerate {written}", Size.SETTING, edit=lambda spec: spec.tolerations.append(toleration))
    command = ("taint", "node", node, f"{key}:{effect}-")
    yield Change(f"remove the taint {written} from {node}", Size.WIDE, command, cluster=remove)


def _not_require(wanted: core.NodeSelectorRequirement, spec: core.PodSpec) -> None:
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


def _no_port(written: str, spec: core.PodSpec) -> None:
    # On the node's network, every port of a container is a port of the host.
    if not spec.hostNetwork:
        for port in long_running_ports(spec):
            if f"{port.hostPort}/{port.protocol or 'TCP'}" == written:
                port.ClearField("hostPort")


def _prefer(field: str, key: str, spec: core.PodSpec) -> None:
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
