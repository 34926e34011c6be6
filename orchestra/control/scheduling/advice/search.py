"""Searches the smallest changes that give more of a subject's pods a node. It rehearses every one of them."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice, product
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.changes import (
    ChangeImpact,
    ChangeProposer,
    ProposedChange,
    changes_for_blocker,
)
from orchestra.control.scheduling.advice.commands import edited, patch_command, spec_of, target_of
from orchestra.control.scheduling.advice.formatting import abbreviated_list, amount_text, count_text
from orchestra.control.scheduling.advice.model import SimulatedCluster
from orchestra.control.scheduling.advice.reasons import HOSTNAME, RejectionReason
from orchestra.control.scheduling.advice.request_sizing import (
    REQUEST_STEPS,
    WHOLE_POD,
    Usages,
    cap_requests,
    measured_usage,
    requests_in,
    resources_in,
    total_request_after,
)
from orchestra.control.scheduling.advice.simulation import SimulationResult, simulate
from orchestra.control.scheduling.advice.subject import ReplacementOrder, SchedulingSubject
from orchestra.objects.kinds import DEPLOYMENT, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET, kind_of
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.objects.volumes import claim_names
from orchestra.pb import core, meta

ADVICE_MAX: Final = 3
# The search ends after this much work: a rehearsal costs one unit for each node and five for each pod. A
# pod with claims costs one for each node.
WORK_MAX: Final = 400_000
_COMBINATIONS_PER_NODE: Final = 4
# Without a measured peak, advice lowers a request to no less than this share.
_SHARE_MIN: Final = 0.1
_SCALABLE_KINDS: Final = (DEPLOYMENT, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET)


@dataclass(frozen=True, slots=True)
class Advice:
    """Changes that help together, with the outcome of their rehearsal."""

    changes: Sequence[ProposedChange]
    outcome: SimulationResult

    @property
    def impact(self) -> int:
        """How much the changes disturb."""
        return sum(change.impact for change in self.changes)


class AdviceSearch:
    """The search for one subject, whose rehearsal has left a pod without a node."""

    def __init__(
        self, model: SimulatedCluster, subject: SchedulingSubject, outcome: SimulationResult, usages: Usages
    ) -> None:
        assert outcome.stuck is not None
        self._model = model
        self._subject = subject
        self._usages = usages
        self._pod = outcome.stuck
        self._placed = outcome.placed
        self._work = 0

    @property
    def is_cut_short(self) -> bool:
        """Whether the search has reached its limit of work."""
        return self._work > WORK_MAX

    def run(
        self, holds: Sequence[RejectionReason], nearest: Mapping[str, Sequence[RejectionReason]]
    ) -> list[Advice]:
        """Returns the best advice first. `nearest` has the reasons of the nodes that are worth a try."""
        unblocking = [change for reason in holds for change in changes_for_blocker(reason)]
        found = [self._try_changes(unblocking)] if unblocking else []
        rollout_changes = list(self._raise_max_unavailable())
        for changes, scarce in self._combinations(nearest):
            found.append(advice := self._try_lower_requests([*unblocking, *changes], scarce))
            # An edit starts a rollout, for which an old pod may have to make way.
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
            texts = {change.text for change in advice.changes}
            if not any(texts >= {change.text for change in each.changes} for each in best):
                best.append(advice)
        return best[:ADVICE_MAX]

    def _rank(self, advice: Advice) -> tuple[bool, int, int, int]:
        outcome = advice.outcome
        victims = sum(len(each.victims) for each in outcome.placements)
        return (
            outcome.stuck is not None,
            advice.impact + ChangeImpact.WIDE * bool(victims),
            -outcome.placed,
            victims,
        )

    def _combinations(
        self, nearest: Mapping[str, Sequence[RejectionReason]]
    ) -> list[tuple[list[ProposedChange], list[str]]]:
        """Returns sets of changes that each remove all reasons of a node, with the requests to lower too."""
        found: dict[tuple[str, ...], tuple[list[ProposedChange], list[str]]] = {}
        with self._model.trial():
            simulate(self._model, self._subject, self._pod)
            shape, _ = self._model.shape(self._pod)
            proposer = ChangeProposer(self._model, self._subject, self._pod, shape, self._usages)
            for node, reasons in nearest.items():
                options: list[list[ProposedChange | str]] = [
                    [
                        *[r.key] * (r.kind == "resource" and r.key in REQUEST_STEPS),
                        *self._applicable(proposer.changes(r, node)),
                    ]
                    for r in reasons
                ]
                for picked in (
                    *zip(proposer.wait_for_terminating(node)),
                    *islice(product(*options), _COMBINATIONS_PER_NODE),
                ):
                    changes = {each.text: each for each in picked if isinstance(each, ProposedChange)}
                    scarce = [each for each in picked if isinstance(each, str)]
                    found[*changes, *scarce] = (list(changes.values()), scarce)
        return [each for key, each in found.items() if key]

    def _applicable(self, changes: Iterator[ProposedChange]) -> list[ProposedChange]:
        """Drops the edits of what the user has not written, such as the selector of a RuntimeClass."""
        source = self._subject.source
        return [each for each in changes if each.edit is None or edited(source, [each.edit]) != source]

    def _try_changes(self, changes: Sequence[ProposedChange]) -> Advice | None:
        """Rehearses some changes. Returns them as advice if they help."""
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
            each_pod = len(model.nodes) if claim_names(self._pod) else 5
            self._work += len(model.nodes) + each_pod * len(subject.waiting)
            outcome = simulate(model, subject)
        return Advice(changes, outcome) if outcome.stuck is None or outcome.placed > self._placed else None

    def _try_lower_requests(self, others: Sequence[ProposedChange], scarce: Sequence[str]) -> Advice | None:
        """Finds the highest requests of the `scarce` resources that help as much as the lowest ones do."""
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
        """Returns the requests that the user can change. Those of injected containers are not among them."""
        return requests_in(self._pod.spec, resource, resources_in(spec_of(self._subject.source)))

    def _possible_caps(self, resource: str) -> range:
        """Returns the caps for the containers' requests that leave the pod what it is known to need."""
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
        names = [name or "the pod" for name, amount in requested.items() if amount > cap]
        whose = f" of {abbreviated_list(names)}" if len(requested) > 2 or requested[WHOLE_POD] else ""
        most = max(requested.values())
        use = measured_usage(resource, (*self._subject.placed, *self._subject.outdated), self._usages)
        size = (
            ChangeImpact.SMALL
            if use and use.is_peak
            else ChangeImpact.SETTING
            if 2 * cap >= most
            else ChangeImpact.LARGE
        )
        before = f" from {amount_text(resource, most)}" if len(names) == 1 else ""
        text = f"lower the {resource} request{whose}{before} to {amount_text(resource, cap)}"
        return ProposedChange(text, size, edit=cap_requests(resource, requested, cap))

    def _raise_max_unavailable(self) -> Iterator[ProposedChange]:
        """Yields the maxUnavailable that lets one more pod of a Deployment leave than may now."""
        subject = self._subject
        source = self._subject.source
        running = sum(bool(pod.spec.nodeName) for pod in (*subject.placed, *subject.outdated))
        count = max(0, subject.replicas - running) + 1
        if kind_of(source) is DEPLOYMENT and running and count > subject.unavailable:
            patch = {"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": count}}}}
            yield ProposedChange(
                f"set maxUnavailable to {count}, so that an old pod leaves before its replacement starts",
                ChangeImpact.SMALL,
                () if subject.file else patch_command(source, patch),
                edit_subject=lambda each: replace(each, unavailable=count),
            )

    def _scale_down(self) -> Iterator[ProposedChange]:
        subject = self._subject
        source = self._subject.source
        count = self._placed
        if (
            kind_of(source) in _SCALABLE_KINDS
            and count
            and not subject.outdated
            and not subject.is_autoscaled
        ):
            words = ("scale", target_of(source), f"--replicas={count}", "-n", source.metadata.namespace)
            yield ProposedChange(
                f"scale to {count_text(count, 'replica')}",
                ChangeImpact.SCALE_DOWN,
                () if subject.file else words,
                edit_subject=lambda each: replace(each, waiting=each.waiting[: count - len(each.placed)]),
            )

    def _try_new_nodes(self, others: Sequence[ProposedChange], like: str) -> Advice | None:
        """Finds the fewest new nodes that help. They have the labels of `like`, and room for the pod."""
        if self._subject.order is ReplacementOrder.BY_NODE:
            return None
        template_node = self._model.nodes[like]
        has = amounts_of(template_node.status.allocatable)
        more = {
            name: amount for name, amount in pod_amounts(self._pod.spec).items() if amount > has.get(name, 0)
        }
        larger = abbreviated_list(
            [f"{amount_text(name, amount)} of {name}" for name, amount in sorted(more.items())]
        )

        unlike = [f"with at least {larger}"] * bool(more) + ["without its taints"] * bool(
            template_node.spec.taints
        )

        def add(count: int, model: SimulatedCluster) -> None:
            for number in range(1, count + 1):
                name = f"new-node-{number}"
                node = core.Node(metadata=meta.ObjectMeta(name=name, labels=template_node.metadata.labels))
                node.metadata.labels[HOSTNAME] = name
                node.metadata.annotations.update(template_node.metadata.annotations)
                node.spec.podCIDRs.extend(template_node.spec.podCIDRs)
                node.status.CopyFrom(template_node.status)
                node.status.conditions.add(type="Ready", status="True")
                for resource, amount in more.items():
                    node.status.allocatable[resource].string = amount_text(resource, amount)
                model.set_node(node)

        most = self._subject.replicas - self._placed

        def attempt(fewer: int) -> Advice | None:
            count = most - fewer
            nodes = "a node" if count == 1 else f"{count} nodes"
            text = f"add {nodes} like {like}" + f", but {' and '.join(unlike)}" * bool(unlike)
            return self._try_changes(
                [*others, ProposedChange(text, ChangeImpact.ADD_NODES, edit_cluster=partial(add, count))]
            )

        best = attempt(0)
        return best and _last_as_good(best, most, attempt)[1]


def _last_as_good(first: Advice, count: int, attempt: Callable[[int], Advice | None]) -> tuple[int, Advice]:
    """Bisects for the last of `count` attempts that does as well as the first one, whose advice is given."""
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
