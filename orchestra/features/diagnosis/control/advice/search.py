"""Searches for the least disruptive changes that let more pods of a workload be scheduled.

Every combination of changes is checked by simulating the scheduler, so only advice that works is reported.

A "cap" is an upper limit to which the requests of the pod's containers are lowered. It is a multiple of the
resource's entry in REQUEST_STEPS.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice, product
from typing import Final

from orchestra.control.scheduling.formatting import abbreviated_list, amount_text, count_text
from orchestra.control.scheduling.reasons import HOSTNAME, RejectionReason
from orchestra.features.diagnosis.control.advice.changes import (
    ChangeImpact,
    ChangeProposer,
    ProposedChange,
    changes_for_blocker,
)
from orchestra.features.diagnosis.control.advice.commands import edited, patch_command, spec_of, target_of
from orchestra.features.diagnosis.control.advice.model import SimulatedCluster
from orchestra.features.diagnosis.control.advice.request_sizing import (
    REQUEST_STEPS,
    WHOLE_POD,
    Usages,
    cap_requests,
    measured_usage,
    requests_in,
    resources_in,
    total_request_after,
)
from orchestra.features.diagnosis.control.advice.simulation import SimulationResult, simulate
from orchestra.features.diagnosis.control.advice.subject import ReplacementOrder, SchedulingSubject
from orchestra.features.diagnosis.control.advice.wrong_units import (
    WrongUnit,
    find_wrong_units,
    is_absurd,
    largest_allocatable,
)
from orchestra.objects.kinds import DEPLOYMENT, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET, kind_of
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.objects.volumes import claim_names
from orchestra.pb import core, meta

ADVICE_MAX: Final = 3
# The search ends when the estimated work of its simulations exceeds this. `_try_changes` has the estimate.
WORK_MAX: Final = 400_000
_COMBINATIONS_PER_NODE: Final = 4
# If a pod's peak usage is unknown, its request is not lowered below this fraction of the current request.
_SHARE_MIN: Final = 0.1
_SCALABLE_KINDS: Final = (DEPLOYMENT, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET)


@dataclass(frozen=True, slots=True)
class Advice:
    """Changes that help together, with the result of simulating them."""

    changes: Sequence[ProposedChange]
    outcome: SimulationResult

    @property
    def impact(self) -> int:
        """How disruptive the changes are in total."""
        return sum(change.impact for change in self.changes)


class AdviceSearch:
    """The search for one subject. `outcome` is its simulation without changes, which has a stuck pod."""

    def __init__(
        self, model: SimulatedCluster, subject: SchedulingSubject, outcome: SimulationResult, usages: Usages
    ) -> None:
        assert outcome.stuck is not None
        self._model = model
        self._subject = subject
        self._usages = usages
        self._pod = outcome.stuck
        # The number of pods that get a node without any change.
        self._placed_count = outcome.placed
        self._work = 0
        self._largest = largest_allocatable(model.nodes.values())
        self._wrong_units = [
            each for each in find_wrong_units(self._pod.spec, self._largest) if each.is_too_large
        ]

    @property
    def is_cut_short(self) -> bool:
        """Whether the search has reached its limit of work."""
        return self._work > WORK_MAX

    def run(
        self, blockers: Sequence[RejectionReason], nearest: Mapping[str, Sequence[RejectionReason]]
    ) -> list[Advice]:
        """Returns the advice, the best first.

        blockers: the reasons that keep the pod off all nodes, such as scheduling gates or a quota.
        nearest: by node name, the rejection reasons of the nodes that come closest to fitting.
        """
        unblocking = [change for reason in blockers for change in changes_for_blocker(reason)]
        unblocking += self._applicable(map(self._correct_unit, self._wrong_units))
        found = [self._try_changes(unblocking)] if unblocking else []
        rollout_changes = list(self._raise_max_unavailable())
        for changes, scarce in self._combinations(nearest):
            advice = self._try_lower_requests([*unblocking, *changes], scarce)
            found.append(advice)
            # An edit of the template starts a rollout. Its new pods may fit only after an old pod is deleted,
            # so try again with a higher maxUnavailable.
            if (scarce or any(each.edit for each in changes)) and (advice is None or advice.outcome.stuck):
                found += [
                    self._try_lower_requests([*unblocking, *changes, each], scarce)
                    for each in rollout_changes
                ]
        if self._subject.outdated:
            found += [self._try_changes([*unblocking, change]) for change in rollout_changes]
        found += [self._try_changes([*unblocking, change]) for change in self._scale_down()]
        found += [self._try_new_nodes(unblocking, node) for node in islice(nearest, 1)]
        best: list[Advice] = []
        for advice in sorted(filter(None, found), key=self._rank):
            # Advice that only adds changes to a better one is dropped.
            texts = {change.text for change in advice.changes}
            if not any(texts >= {change.text for change in each.changes} for each in best):
                best.append(advice)
        return best[:ADVICE_MAX]

    def _rank(self, advice: Advice) -> tuple[bool, int, int, int]:
        """Returns a sort key: advice that places all pods first, then the least disruptive."""
        outcome = advice.outcome
        victims = sum(len(each.victims) for each in outcome.placements)
        # Preemption adds as much impact as a change that affects other pods.
        impact = advice.impact + ChangeImpact.WIDE if victims else advice.impact
        return outcome.stuck is not None, impact, -outcome.placed, victims

    def _combinations(
        self, nearest: Mapping[str, Sequence[RejectionReason]]
    ) -> list[tuple[list[ProposedChange], list[str]]]:
        """Returns pairs of (changes, names of the resources whose requests to lower).

        A pair addresses all rejection reasons of one `nearest` node, or waits for its terminating pods.
        """
        found: dict[tuple[str, ...], tuple[list[ProposedChange], list[str]]] = {}
        with self._model.trial():
            # Place only the pods that come before the stuck pod, so that the model is as that pod saw it.
            simulate(self._model, self._subject, until=self._pod)
            shape, _volume_problem = self._model.shape(self._pod)
            proposer = ChangeProposer(self._model, self._subject, self._pod, shape, self._usages)
            for node, reasons in nearest.items():
                # The alternatives for each reason. A string means lowering the request of that resource.
                options: list[list[ProposedChange | str]] = []
                for reason in reasons:
                    alternatives: list[ProposedChange | str] = []
                    if reason.kind == "resource" and reason.key in REQUEST_STEPS:
                        alternatives.append(reason.key)
                    alternatives += self._applicable(proposer.changes(reason, node))
                    options.append(alternatives)
                # Another option is to change nothing, and wait until the node's terminating pods are gone.
                only_waiting = [(change,) for change in proposer.wait_for_terminating(node)]
                for picked in (*only_waiting, *islice(product(*options), _COMBINATIONS_PER_NODE)):
                    changes = {each.text: each for each in picked if isinstance(each, ProposedChange)}
                    scarce = [each for each in picked if isinstance(each, str)]
                    found[*changes, *scarce] = (list(changes.values()), scarce)
        return [each for key, each in found.items() if key]

    def _applicable(self, changes: Iterator[ProposedChange]) -> list[ProposedChange]:
        """Drops the edits of fields that admission has added, such as the nodeSelector of a RuntimeClass."""
        source = self._subject.source
        # Such a field is not in the API object, so applying the edit to a copy of it changes nothing.
        return [each for each in changes if each.edit is None or edited(source, [each.edit]) != source]

    def _try_changes(self, changes: Sequence[ProposedChange]) -> Advice | None:
        """Simulates some changes. Returns them as advice if all pods get a node, or more than before."""
        if self.is_cut_short:
            return None
        model = self._model
        subject = self._subject
        with model.trial():
            for change in changes:
                if change.edit_cluster is not None:
                    change.edit_cluster(model)
                if change.edit_subject is not None:
                    subject = change.edit_subject(subject)
            if edits := [change.edit for change in changes if change.edit]:
                subject = subject.edited(edits)
            # A rough estimate: a simulation costs 1 for each node, and 5 for each waiting pod. If the pods
            # have PersistentVolumeClaims, each of them is assumed to cost 1 for each node instead.
            work_per_pod = len(model.nodes) if claim_names(self._pod) else 5
            self._work += len(model.nodes) + work_per_pod * len(subject.waiting)
            outcome = simulate(model, subject)
        has_helped = outcome.stuck is None or outcome.placed > self._placed_count
        return Advice(changes, outcome) if has_helped else None

    def _try_lower_requests(self, others: Sequence[ProposedChange], scarce: Sequence[str]) -> Advice | None:
        """Tries the changes `others` with lower requests of `scarce`, the resources that a node lacks.

        It first tries the lowest possible caps, to see how many pods can be placed. Then it raises each cap
        as far as it can while that many pods are still placed.
        """
        corrected = {each.resource for each in self._wrong_units}
        scarce = [each for each in scarce if each not in corrected]
        ranges = {resource: self._possible_caps(resource) for resource in scarce}
        if not all(ranges.values()):
            return None
        caps = {resource: each[0] for resource, each in ranges.items()}

        def attempt(resource: str = "", index: int = 0) -> Advice | None:
            tried = caps | ({resource: ranges[resource][index]} if resource else {})
            return self._try_changes(
                [*others, *(self._lower_request(name, cap) for name, cap in tried.items())]
            )

        best = attempt()
        for resource in scarce:
            if best is not None:
                index, best = _last_as_good(best, len(ranges[resource]), partial(attempt, resource))
                caps[resource] = ranges[resource][index]
        return best

    def _editable_requests(self, resource: str) -> dict[str, int]:
        """Returns the requests by container name, without containers that admission has injected.

        The pod-level request (`spec.resources`) is under the key WHOLE_POD, which is "". It is 0 if unset.
        """
        names = resources_in(spec_of(self._subject.source)).keys()
        return requests_in(self._pod.spec, resource, names)

    def _possible_caps(self, resource: str) -> range:
        """Returns the caps, in ascending order, that still leave the pod what it is known to need."""
        requested = self._editable_requests(resource)
        spec = self._pod.spec
        step = REQUEST_STEPS[resource]
        use = measured_usage(resource, (*self._subject.placed, *self._subject.outdated), self._usages)
        floor = use.amount if use else 0
        if use is None or not use.is_peak:
            floor = max(floor, int(pod_amounts(spec)[resource] * _SHARE_MIN))
        caps = range(step, max(requested.values()), step)
        first = bisect_left(
            caps,
            floor,
            key=lambda cap: total_request_after(spec, resource, [cap_requests(resource, requested, cap)]),
        )
        return caps[first:]

    def _lower_request(self, resource: str, cap: int) -> ProposedChange:
        requested = self._editable_requests(resource)
        names = [
            "the pod" if name == WHOLE_POD else name for name, amount in requested.items() if amount > cap
        ]
        # Say whose request it is, unless the pod has one container and no pod-level request.
        container_count = len(requested.keys() - {WHOLE_POD})
        whose = f" of {abbreviated_list(names)}" if container_count > 1 or requested[WHOLE_POD] else ""
        largest = max(requested.values())
        use = measured_usage(resource, (*self._subject.placed, *self._subject.outdated), self._usages)
        # Lowering a request is safe if the peak usage is known. Otherwise it counts as much as changing any
        # setting that the user chose (SETTING), or more (LARGE) if less than half of the request remains.
        if use and use.is_peak:
            impact = ChangeImpact.SMALL
        elif 2 * cap >= largest:
            impact = ChangeImpact.SETTING
        else:
            impact = ChangeImpact.LARGE
        before = f" from {amount_text(resource, largest)}" if len(names) == 1 else ""
        text = f"lower the {resource} request{whose}{before} to {amount_text(resource, cap)}"
        return ProposedChange(text, impact, edit=cap_requests(resource, requested, cap))

    def _correct_unit(self, wrong: WrongUnit) -> ProposedChange:
        resources = resources_in(self._pod.spec)
        written = resources[wrong.container].requests[wrong.resource].string
        # `resources` has one key for each container, plus WHOLE_POD.
        whose = f" of {wrong.container or 'the pod'}" if len(resources) > 2 else ""
        text = f"correct the unit of the {wrong.resource} request{whose} from {written} to {wrong.request}"
        if wrong.limit:
            text += f", with a limit of {wrong.limit}"
        return ProposedChange(text, ChangeImpact.SETTING, edit=wrong.correct)

    def _raise_max_unavailable(self) -> Iterator[ProposedChange]:
        """Yields a change of a Deployment's maxUnavailable that lets the rollout delete one more old pod."""
        subject = self._subject
        source = self._subject.source
        running = sum(bool(pod.spec.nodeName) for pod in (*subject.placed, *subject.outdated))
        # One more than the number of replicas that lack a node.
        count = max(0, subject.replicas - running) + 1
        if kind_of(source) is DEPLOYMENT and running and count > subject.unavailable:
            patch = {"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": count}}}}
            yield ProposedChange(
                f"set maxUnavailable to {count}, so that an old pod leaves before its replacement starts"
                + (", which interrupts the application" if running == 1 else ""),
                ChangeImpact.SMALL,
                () if subject.file else patch_command(source, patch),
                edit_subject=lambda each: replace(each, unavailable=count),
            )

    def _scale_down(self) -> Iterator[ProposedChange]:
        subject = self._subject
        source = self._subject.source
        count = self._placed_count
        if (
            kind_of(source) in _SCALABLE_KINDS
            and count
            and not subject.outdated
            and not subject.is_autoscaled
            # Admission would also refuse the replacements of the remaining pods.
            and not subject.refusal
        ):
            words = ("scale", target_of(source), f"--replicas={count}", "-n", source.metadata.namespace)
            yield ProposedChange(
                f"scale to {count_text(count, 'replica')}",
                ChangeImpact.SCALE_DOWN,
                () if subject.file else words,
                edit_subject=lambda each: replace(each, waiting=each.waiting[: count - len(each.placed)]),
            )

    def _try_new_nodes(self, others: Sequence[ProposedChange], like: str) -> Advice | None:
        """Finds the fewest new nodes that help. They are like the node `like`, but fit the pod."""
        if self._subject.order is ReplacementOrder.BY_NODE:
            # The subject is a DaemonSet. Its stuck pod needs one specific node, so new nodes cannot help.
            return None
        template_node = self._model.nodes[like]
        allocatable = amounts_of(template_node.status.allocatable)
        pod = edited(self._pod, [each.edit for each in others if each.edit])
        # The pod's requests that exceed the allocatable resources of the existing node.
        enlarged = {
            name: amount
            for name, amount in pod_amounts(spec_of(pod)).items()
            if amount > allocatable.get(name, 0)
        }
        if any(is_absurd(name, amount, self._largest) for name, amount in enlarged.items()):
            return None
        differences = []
        if enlarged:
            amounts = [f"{amount_text(name, amount)} of {name}" for name, amount in sorted(enlarged.items())]
            differences.append(f"with at least {abbreviated_list(amounts)}")
        if template_node.spec.taints:
            differences.append("without its taints")

        def add(count: int, model: SimulatedCluster) -> None:
            for number in range(1, count + 1):
                name = f"new-node-{number}"
                node = core.Node(metadata=meta.ObjectMeta(name=name, labels=template_node.metadata.labels))
                node.metadata.labels[HOSTNAME] = name
                node.metadata.annotations.update(template_node.metadata.annotations)
                node.spec.podCIDRs.extend(template_node.spec.podCIDRs)
                node.status.CopyFrom(template_node.status)
                node.status.conditions.add(type="Ready", status="True")
                for resource, amount in enlarged.items():
                    node.status.allocatable[resource].string = amount_text(resource, amount)
                model.set_node(node)

        # At most, each pod that could not be placed needs a new node of its own.
        count_max = self._subject.replicas - self._placed_count

        def attempt(fewer: int) -> Advice | None:
            count = count_max - fewer
            nodes = "a node" if count == 1 else f"{count} nodes"
            text = f"add {nodes} like {like}"
            if differences:
                text += f", but {' and '.join(differences)}"
            return self._try_changes(
                [*others, ProposedChange(text, ChangeImpact.ADD_NODES, edit_cluster=partial(add, count))]
            )

        best = attempt(0)
        if best is None:
            return None
        _, best = _last_as_good(best, count_max, attempt)
        return best


def _last_as_good(first: Advice, count: int, attempt: Callable[[int], Advice | None]) -> tuple[int, Advice]:
    """Bisects for the highest index below `count` whose attempt places as many pods as `first`.

    `first` is the result of `attempt(0)`. Returns the index and its advice.
    """
    low = 0
    high = count - 1
    best = first
    while low < high:
        middle = (low + high + 1) // 2
        advice = attempt(middle)
        if advice is not None and advice.outcome.placed >= first.outcome.placed:
            low = middle
            best = advice
        else:
            high = middle - 1
    return low, best
