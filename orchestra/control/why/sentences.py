"""Puts what is in a pod's way, and the advice for it, into sentences."""

from orchestra.control.scheduling.advice.changes import commands_of
from orchestra.control.scheduling.advice.explanation import SchedulingExplanation
from orchestra.control.scheduling.advice.formatting import abbreviated_list, as_sentence
from orchestra.control.scheduling.advice.reasons import nearest_text
from orchestra.control.scheduling.advice.search import Advice


def nearest_of(answer: SchedulingExplanation) -> str:
    """Says what the nearest node lacks, or returns "" if nothing is in the way."""
    if not answer.nodes or not answer.nodes[0].reasons:
        return ""
    node = answer.nodes[0]
    uses = [answer.uses[each.key].text for each in node.reasons if each.asked and each.key in answer.uses]
    return ", and ".join([nearest_text(node.name, node.reasons), *uses])


def advice_of(answer: SchedulingExplanation, advice: Advice, namespace: str) -> tuple[str, list[str]]:
    """Returns the sentences of an advice, and its commands."""
    commands, by_hand = commands_of(answer.subject, advice.changes, namespace)
    outcome = advice.outcome
    replicas = answer.subject.replicas
    if replicas == 1:
        then = f"the pod fits on {outcome.placements[0].node}"
    elif outcome.stuck is None:
        then = "every pod has a node"
    else:
        then = f"{outcome.placed} of {replicas} pods have a node"
    subject = answer.subject
    if subject.rolls and (subject.placed or subject.outdated) and any(each.edit for each in advice.changes):
        then += ", also during the rollout"
    victims = [name for each in outcome.placements for name in each.victims]
    then += f", by preempting {abbreviated_list(victims)}" * bool(victims)
    changes = ", and ".join(change.text for change in advice.changes)
    return f"{as_sentence(changes)}{f' ({by_hand})' * bool(by_hand)}. Then {then}.", commands


def obstacle_of(answer: SchedulingExplanation) -> str:
    """Says why a pod that is stuck gets no node."""
    return "; ".join(each.text for each in answer.holds) or nearest_of(answer) or "the cluster has no nodes"
