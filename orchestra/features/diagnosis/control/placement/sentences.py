"""Turns the results of `orchestra why` into sentences, for the CLI and for the masters."""

from typing import Final

from orchestra.control.scheduling.formatting import abbreviated_list, as_sentence
from orchestra.control.scheduling.reasons import nearest_text
from orchestra.features.diagnosis.control.advice.changes import commands_of
from orchestra.features.diagnosis.control.advice.explanation import SchedulingExplanation
from orchestra.features.diagnosis.control.advice.search import Advice
from orchestra.features.diagnosis.control.advice.simulation import LOST_DATA

RESTORE_TEXT: Final = "Restore its data from a backup, onto another node:"
RESTORE_COMMAND: Final = "orchestra backup restore"


def has_lost_data(answer: SchedulingExplanation) -> bool:
    return any(each.kind == LOST_DATA for each in answer.holds)


def describe_nearest_node(answer: SchedulingExplanation) -> str:
    """Describes why the nearest node rejects the pod. Returns "" if a node fits, or there are no nodes."""
    if not answer.nodes or not answer.nodes[0].reasons:
        return ""
    node = answer.nodes[0]
    # `asked` is 0 unless the reason is about a resource.
    lacking_resources = [reason.key for reason in node.reasons if reason.asked]
    usages = [answer.uses[resource].text for resource in lacking_resources if resource in answer.uses]
    return ", and ".join([nearest_text(node.name, node.reasons), *usages])


def describe_advice(answer: SchedulingExplanation, advice: Advice, namespace: str) -> tuple[str, list[str]]:
    """Returns the description of the advised changes and of their effect, and the commands that make them."""
    subject = answer.subject
    commands, manual_steps = commands_of(subject, advice.changes, namespace)
    outcome = advice.outcome
    replicas = subject.replicas
    if replicas == 1:
        effect = f"the pod fits on {outcome.placements[0].node}"
    elif outcome.stuck is None:
        effect = "every pod has a node"
    else:
        placed_count = outcome.placed
        effect = f"{placed_count} of {replicas} pods have a node"
    uses_rolling_updates = subject.rolls
    has_pods = bool(subject.placed or subject.outdated)
    changes_pod_template = any(change.edit for change in advice.changes)
    if uses_rolling_updates and has_pods and changes_pod_template:
        # In the simulation, the old pods have occupied their nodes until they were replaced.
        effect += ", also during the rollout"
    victims = [name for each in outcome.placements for name in each.victims]
    if victims:
        effect += f", by preempting {abbreviated_list(victims)}"
    changes = as_sentence(", and ".join(change.text for change in advice.changes))
    if manual_steps:
        changes += f" ({manual_steps})"
    return f"{changes}. Then {effect}.", commands


def describe_obstacle(answer: SchedulingExplanation) -> str:
    """Describes why a pod gets no node."""
    return (
        "; ".join(each.text for each in answer.holds)
        or describe_nearest_node(answer)
        or "the cluster has no nodes"
    )
