"""Formats the answer of `orchestra why` about scheduling: as full text, in a short form, and as JSON data.

If RBAC hides resources from the user (`result.hidden`), the simulation lacks those objects, so its
placements, scores and advice are left out of the text.

A parameter `namespace` is the user's default namespace, which suggested commands need not name.
"""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

from orchestra.cli.printing.tabs import align
from orchestra.control.scheduling.formatting import (
    abbreviated_list,
    amount_text,
    as_sentence,
    count_text,
)
from orchestra.features.diagnosis.control.advice.commands import target_of
from orchestra.features.diagnosis.control.advice.explanation import NodeExplanation, SchedulingExplanation
from orchestra.features.diagnosis.control.advice.subject import is_draft
from orchestra.features.diagnosis.control.placement.query import SchedulingResult
from orchestra.features.diagnosis.control.placement.sentences import (
    RESTORE_COMMAND,
    RESTORE_TEXT,
    describe_advice,
    describe_nearest_node,
    describe_obstacle,
    has_lost_data,
)
from orchestra.objects.kinds import kind_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.placement import unscheduled_message

# With more nodes than this, a table has one row for each group of similar nodes, and at most this many rows.
ROWS_MAX: Final = 12


def answer_text(result: SchedulingResult, namespace: str, node_names: Collection[str]) -> str:
    """Returns the whole answer. With `node_names`, the tables have just these nodes."""
    answer = result.answer
    nodes = [node for node in answer.nodes if not node_names or node.name in node_names]
    fitting = [node for node in nodes if not node.reasons]
    limit = len(node_names) or ROWS_MAX
    parts = [
        [
            summary_sentence(result),
            *_preemption_lines(answer),
            *(f"{as_sentence(each.text)}." for each in answer.holds),
        ],
        _permission_lines(result),
        [_introduction(result)] if nodes else [],
        # If resources are hidden, each fitting node gets the row "nothing that you may see", and no scores.
        _score_table(fitting, limit) if not result.hidden else _rejection_table(fitting, limit),
        _rejection_table([node for node in nodes if node.reasons], limit),
        _other_nodes_table(result, node_names, limit),
        [] if result.hidden else list(filter(None, (_shortage(answer), answer.preemption))),
        [] if result.hidden or not answer.is_stuck else list(_advice_lines(answer, namespace)),
    ]
    return "\n\n".join("\n".join(lines) for lines in parts if lines) + "\n"


def short_lines(result: SchedulingResult, namespace: str) -> list[str]:
    """Returns the nearest node and the best advice for a pod that gets no node, or nothing."""
    answer = result.answer
    if not answer.is_stuck or result.hidden:
        return []
    why_no_node = describe_obstacle(answer)
    lines = [f"{_pod_name(answer)} gets no node: {why_no_node}."]
    for advice in answer.advice[:1]:
        sentence, commands = describe_advice(answer, advice, namespace)
        lines += [f"  {sentence}", *(f"    {command}" for command in commands)]
    metadata = result.asked.metadata
    namespace_flags = ["-n", metadata.namespace] if metadata.namespace != namespace else []
    # The user's own --context and --server flags, so that the suggested command reaches the same cluster.
    cluster_flags = answer.subject.flags
    command_line = ["orchestra", "why", target_of(result.asked), *namespace_flags, *cluster_flags]
    return [*lines, f"  See: {shlex.join(command_line)}"]


def answer_data(result: SchedulingResult, namespace: str) -> dict[str, Any]:
    """Returns the answer for `-o json` and `-o yaml`."""
    answer = result.answer
    metadata = result.asked.metadata
    advice = []
    for each in answer.advice:
        sentence, commands = describe_advice(answer, each, namespace)
        changes = [change.text for change in each.changes]
        advice.append(
            {"text": sentence, "changes": changes, "commands": commands, "placed": each.outcome.placed}
        )
    placements = [] if result.hidden else answer.outcome.placements
    return {
        "kind": kind_of(result.asked).kind,
        "namespace": metadata.namespace,
        "name": metadata.name,
        "fits": result.fits,
        "summary": summary_sentence(result),
        "replicas": answer.subject.replicas,
        "placements": [
            *(
                {"pod": pod.metadata.name, "node": pod.spec.nodeName, "bound": True}
                for pod in answer.subject.placed
            ),
            *(
                {"pod": p.pod.metadata.name, "node": p.node, "bound": False, "preempts": list(p.victims)}
                for p in placements
            ),
        ],
        "pod": answer.pod.metadata.name,
        "requests": {name: amount_text(name, amount) for name, amount in answer.shape.requests},
        "usage": {
            name: {"amount": amount_text(name, use.amount), "peak": use.is_peak, "pods": use.pods}
            for name, use in answer.uses.items()
        },
        "holds": [{"kind": each.kind, "text": each.text} for each in answer.holds],
        "nodes": [_node_data(node) for node in (*answer.nodes, *answer.others)],
        "preemption": "" if result.hidden else answer.preemption,
        "advice": advice,
        "hidden": list(result.hidden),
    }


def _node_data(node: NodeExplanation) -> dict[str, Any]:
    reasons = []
    for each in node.reasons:
        amounts = {"asked": each.asked, "free": each.free} if each.asked else {}
        reasons.append(
            {"kind": each.kind, "key": each.key, "text": each.text, "pods": [*each.pods], **amounts}
        )
    return {"name": node.name, "fits": not reasons, "reasons": reasons, "scores": node.scores}


def _pod_name(answer: SchedulingExplanation) -> str:
    pod = answer.pod
    return f"the new pod {pod.metadata.name}" if is_draft(pod) else f"pod/{pod.metadata.name}"


def summary_sentence(result: SchedulingResult) -> str:
    """Returns the sentence that says where the pods are or would go."""
    answer = result.answer
    name = target_of(result.asked)
    subject = answer.subject
    pod = answer.pod
    if result.is_about_pod:
        if pod.spec.nodeName:
            if pod.status.phase in FINISHED:
                verb = "ran"
            else:
                verb = "runs" if pod.status.phase == "Running" else "is"
            return f"{name} {verb} on {pod.spec.nodeName}."
        if not result.fits:
            return f"{name} {'has no node yet' if result.fits is None else 'gets no node'}."
        best = [sum(node.scores.values()) for node in answer.nodes[:2] if not node.reasons]
        node = next(each.node for each in answer.outcome.placements if each.pod is pod)
        is_tie = len(set(best)) < len(best)
        return f"{name} would go to {node}{' or an equal node' if is_tie else ''}."
    current_nodes = [each.spec.nodeName for each in subject.placed]
    new_nodes = [] if result.hidden else [each.node for each in answer.outcome.placements]
    remaining = subject.replicas - len(current_nodes) - len(new_nodes)
    parts = []
    if current_nodes:
        verb = "is" if len(current_nodes) == 1 else "are"
        parts.append(f"{len(current_nodes)} {verb} on {_nodes_text(current_nodes)}")
    if new_nodes:
        parts.append(f"{len(new_nodes)} would go to {_nodes_text(new_nodes)}")
    if remaining and result.fits is None:
        parts.append(f"{remaining} {'has' if remaining == 1 else 'have'} no node yet")
    elif remaining:
        parts.append(f"{remaining} {'gets' if remaining == 1 else 'get'} no node")
    old = f", which replace {len(subject.outdated)} of an older template" if subject.outdated else ""
    return f"{name} wants {count_text(subject.replicas, 'pod')}{old}: {'; '.join(parts)}."


def _nodes_text(nodes: Sequence[str]) -> str:
    counts = sorted(Counter(nodes).items())
    return abbreviated_list([f"{name} ({count})" if count > 1 else name for name, count in counts])


def _preemption_lines(answer: SchedulingExplanation) -> list[str]:
    victims = [f"{name} on {each.node}" for each in answer.outcome.placements for name in each.victims]
    return [f"That takes the preemption of {abbreviated_list(victims)}."] if victims else []


def _permission_lines(result: SchedulingResult) -> list[str]:
    """Returns the lines for a user who may not list everything: the scheduler's own report, and a note."""
    if not result.hidden:
        return []
    pods = (result.answer.pod, *result.answer.subject.waiting)
    message = next(filter(None, map(unscheduled_message, pods)), "")
    hidden = " or ".join(result.hidden).replace("pods", "the pods of all namespaces")
    lines = []
    if message:
        lines.append(f"The scheduler reports: {message}")
    if result.event:
        lines.append(result.event)
    lines.append(f"You may not list {hidden}. The whole answer and its advice need that.")
    return lines


def _introduction(result: SchedulingResult) -> str:
    answer = result.answer
    pod = result.answer.pod
    requests = abbreviated_list(
        [f"{amount_text(name, amount)} of {name}" for name, amount in answer.shape.requests]
    )
    name = "It" if result.is_about_pod else as_sentence(_pod_name(answer)).replace("Pod/", "pod/")
    text = f"{name} asks {requests or 'no resources'}."
    if result.hidden:
        return text
    fits = sum(not node.reasons for node in answer.nodes)
    verb = "would fit" if pod.spec.nodeName else "fit"
    if len(answer.nodes) == 1:
        does = "would" if pod.spec.nodeName else "does"
        count = f"the only node in question {does}{'' if fits else ' not'} fit"
    else:
        count = f"{fits} of {len(answer.nodes)} nodes {'fits' if (fits, verb) == (1, 'fit') else verb}"
    if pod.spec.nodeName:
        when = "if it were scheduled again now, "
    else:
        # "That" refers to the sentences about `answer.holds`, which `answer_text` prints earlier.
        when = "apart from that, " if answer.holds else ""
    return f"{text} {as_sentence(when + count)}."


def _group_rows(
    nodes: Sequence[NodeExplanation], limit: int
) -> tuple[list[tuple[str, NodeExplanation]], list[str]]:
    """Returns the label and the first node of each row, and a line about any nodes that get no row."""
    groups: dict[object, list[NodeExplanation]] = {}
    for node in nodes:
        groups.setdefault(node.similarity_key if len(nodes) > limit else node.name, []).append(node)
    shown = list(groups.values())[:limit]
    remaining = len(nodes) - sum(map(len, shown))
    rows = []
    for first, *similar in shown:
        label = f"{first.name} and {len(similar)} like it" if similar else first.name
        rows.append((label, first))
    footer = (
        [f"... and {count_text(remaining, 'other node')}: see --node NAME or -o json"] if remaining else []
    )
    return rows, footer


def _score_table(nodes: Sequence[NodeExplanation], limit: int) -> list[str]:
    """Returns the table of the nodes that fit, with the scores in which they differ."""
    if not nodes:
        return []
    plugins = dict.fromkeys(name for node in nodes for name in node.scores)
    deciding = [name for name in plugins if len({node.scores.get(name, 0) for node in nodes}) > 1]
    groups, footer = _group_rows(nodes, limit)
    rows = [["FITS", "SCORE", *deciding]]
    rows += [
        [name, str(sum(n.scores.values())), *(str(n.scores.get(each, 0)) for each in deciding)]
        for name, n in groups
    ]
    if len(nodes) > 1 and sum(nodes[0].scores.values()) == sum(nodes[1].scores.values()):
        footer.append("The scheduler takes any of the nodes with the highest score.")
    return [align("\n".join(map("\t".join, rows)), padding=3), *footer]


def _rejection_table(nodes: Sequence[NodeExplanation], limit: int) -> list[str]:
    """Returns the table of nodes with the reasons for which each rejects the pod."""
    if not nodes:
        return []
    groups, footer = _group_rows(nodes, limit)
    rows = ["NODE\tIN THE WAY"]
    for name, node in groups:
        texts = [reason.text for reason in node.reasons] or ["nothing that you may see"]
        rows.append(f"{name}\t{texts[0]}")
        rows += [f"\t{text}" for text in texts[1:]]
    return [align("\n".join(rows), padding=3), *footer]


def _other_nodes_table(result: SchedulingResult, node_names: Collection[str], limit: int) -> list[str]:
    others = [node for node in result.answer.others if not node_names or node.name in node_names]
    if not others or result.is_about_pod:
        return []
    title = (
        "Other nodes get no pod of it either:" if result.answer.is_stuck else "These nodes get no pod of it:"
    )
    return [title, *_rejection_table(others, limit)]


def _shortage(answer: SchedulingExplanation) -> str:
    """Returns the sentence that compares the nearest node's shortage with the measured usage, if any."""
    return f"{describe_nearest_node(answer)}." if answer.uses else ""


def _advice_lines(answer: SchedulingExplanation, namespace: str) -> Iterator[str]:
    if not answer.nodes:
        yield "The cluster has no nodes."
    elif any(each.kind == "start order" for each in answer.holds):
        yield "The pod gets a node as soon as it no longer has to wait."
    elif has_lost_data(answer):
        yield from (RESTORE_TEXT, f"  {RESTORE_COMMAND}")
        return
    elif not answer.advice:
        yield "No small change was found that helps."
    for number, advice in enumerate(answer.advice):
        if number == 0:
            yield "The smallest change that helps:"
        elif number == 1:
            yield "Instead of that:"
        sentence, commands = describe_advice(answer, advice, namespace)
        yield f"  {sentence}"
        yield from (f"    {command}" for command in commands)
    if answer.is_cut_short:
        yield "The search has reached its limit of work, so there may be a smaller change."
