"""Turns the results of `orchestra why` into sentences, for the CLI and for the API server.

That command explains why pods get no node, and suggests changes that would help.

An `answer` explains the scheduling of its `subject`, a pod or a workload. For a workload, it examines one of
the pods. Its `nodes` are sorted so that, if the pod fits nowhere, the first is the *nearest*: the node that
comes closest to fitting. Its `holds` are the reasons that keep the pod off all nodes, such as a scheduling
gate. An `Advice` is a set of changes that would help. Its `outcome` is the result of simulating the scheduler
after these changes, and `outcome.placements` has the node that each pod gets there.
"""

from orchestra.control.scheduling.advice.changes import commands_of
from orchestra.control.scheduling.advice.explanation import SchedulingExplanation
from orchestra.control.scheduling.advice.formatting import abbreviated_list, as_sentence
from orchestra.control.scheduling.advice.reasons import nearest_text
from orchestra.control.scheduling.advice.search import Advice


def describe_nearest_node(answer: SchedulingExplanation) -> str:
    """Describes why the nearest node rejects the pod. Returns "" if a node fits, or there are no nodes."""
    if not answer.nodes or not answer.nodes[0].reasons:
        return ""
    node = answer.nodes[0]
    # For a reason such as "too little cpu", `key` is the resource's name and `asked` is the pod's request.
    # For other reasons, `asked` is 0.
    lacking_resources = [reason.key for reason in node.reasons if reason.asked]
    # `answer.uses` has the measured usage of the workload's running pods, by resource name.
    usages = [answer.uses[resource].text for resource in lacking_resources if resource in answer.uses]
    return ", and ".join([nearest_text(node.name, node.reasons), *usages])


def describe_advice(answer: SchedulingExplanation, advice: Advice, namespace: str) -> tuple[str, list[str]]:
    """Returns the description of the advised changes and of their effect, and the commands that make them."""
    subject = answer.subject
    # `manual_steps` is a note on what the user must edit by hand, or "".
    commands, manual_steps = commands_of(subject, advice.changes, namespace)
    outcome = advice.outcome
    replicas = subject.replicas
    if replicas == 1:
        effect = f"the pod fits on {outcome.placements[0].node}"
    elif outcome.stuck is None:
        # `stuck` would be the first pod that gets no node.
        effect = "every pod has a node"
    else:
        placed_count = outcome.placed
        effect = f"{placed_count} of {replicas} pods have a node"
    uses_rolling_updates = subject.rolls
    # `placed` are the scheduled pods of the current pod template. `outdated` are those of older templates.
    has_pods = bool(subject.placed or subject.outdated)
    # A change's `edit` is a function that modifies the pods' spec, or None.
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
