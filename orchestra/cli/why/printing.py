"""Writes the answers of `orchestra why` as text, in a short form, and as data."""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

from orchestra.cli.printing.tabs import align
from orchestra.control.scheduling.advice.commands import target_of
from orchestra.control.scheduling.advice.explanation import Answer, NodeAnswer
from orchestra.control.scheduling.advice.formatting import amount_text, as_sentence, counted, some
from orchestra.control.scheduling.advice.subject import is_draft
from orchestra.control.why.query import Result
from orchestra.control.why.sentences import advice_of, nearest_of, obstacle_of
from orchestra.objects.kinds import kind_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.placement import unscheduled_message

# A table with more nodes has a row for each group of like nodes, and at most this many rows.
ROWS_MAX: Final = 12


def text_of(result: Result, namespace: str, only: Collection[str]) -> str:
    """Returns the whole answer. With `only`, the tables have just these nodes."""
    answer = result.answer
    nodes = [node for node in answer.nodes if not only or node.name in only]
    fitting = [node for node in nodes if not node.reasons]
    limit = len(only) or ROWS_MAX
    parts = [
        [verdict_of(result), *_victims(answer), *(f"{as_sentence(each.text)}." for each in answer.holds)],
        _limits(result),
        [_introduction(result)] if nodes else [],
        _scores(fitting, limit) if not result.hidden else _refusals(fitting, limit),
        _refusals([node for node in nodes if node.reasons], limit),
        _others(result, only, limit),
        [] if result.hidden else list(filter(None, (_shortage(answer), answer.preemption))),
        [] if result.hidden or not answer.is_stuck else list(_advice_lines(answer, namespace)),
    ]
    return "\n\n".join("\n".join(lines) for lines in parts if lines) + "\n"


def short_lines(result: Result, namespace: str) -> list[str]:
    """Returns the nearest node and the best advice for a pod that gets no node, or nothing."""
    answer = result.answer
    if not answer.is_stuck or result.hidden:
        return []
    lines = [f"{_pod_name(answer)} gets no node: {obstacle_of(answer)}."]
    for advice in answer.advice[:1]:
        sentence, commands = advice_of(answer, advice, namespace)
        lines += [f"  {sentence}", *(f"    {command}" for command in commands)]
    its = result.asked.metadata
    where = [*["-n", its.namespace] * (its.namespace != namespace), *answer.subject.flags]
    return [*lines, f"  See: {shlex.join(['orchestra', 'why', target_of(result.asked), *where])}"]


def data_of(result: Result, namespace: str) -> dict[str, Any]:
    """Returns the answer for `-o json` and `-o yaml`."""
    answer = result.answer
    its = result.asked.metadata
    advice = []
    for each in answer.advice:
        sentence, commands = advice_of(answer, each, namespace)
        changes = [change.text for change in each.changes]
        advice.append(
            {"text": sentence, "changes": changes, "commands": commands, "placed": each.outcome.placed}
        )
    placements = [] if result.hidden else answer.outcome.placements
    return {
        "kind": kind_of(result.asked).kind,
        "namespace": its.namespace,
        "name": its.name,
        "fits": result.fits,
        "summary": verdict_of(result),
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


def _node_data(node: NodeAnswer) -> dict[str, Any]:
    reasons = []
    for each in node.reasons:
        amounts = {"asked": each.asked, "free": each.free} if each.asked else {}
        reasons.append(
            {"kind": each.kind, "key": each.key, "text": each.text, "pods": [*each.pods], **amounts}
        )
    return {"name": node.name, "fits": not reasons, "reasons": reasons, "scores": node.scores}


def _pod_name(answer: Answer) -> str:
    pod = answer.pod
    return f"the new pod {pod.metadata.name}" if is_draft(pod) else f"pod/{pod.metadata.name}"


def verdict_of(result: Result) -> str:
    """Returns the sentence that says where the pods are or would go."""
    answer = result.answer
    name = target_of(result.asked)
    subject = answer.subject
    pod = answer.pod
    if result.is_about_pod:
        if pod.spec.nodeName:
            verb = (
                "ran" if pod.status.phase in FINISHED else "runs" if pod.status.phase == "Running" else "is"
            )
            return f"{name} {verb} on {pod.spec.nodeName}."
        if not result.fits:
            return f"{name} {'has no node yet' if result.fits is None else 'gets no node'}."
        best = [sum(node.scores.values()) for node in answer.nodes[:2] if not node.reasons]
        node = next(each.node for each in answer.outcome.placements if each.pod is pod)
        return f"{name} would go to {node}{' or an equal node' * (len(set(best)) < len(best))}."
    has = [each.spec.nodeName for each in subject.placed]
    new = [] if result.hidden else [each.node for each in answer.outcome.placements]
    left = subject.replicas - len(has) - len(new)
    parts = []
    if has:
        parts.append(f"{len(has)} {'is' if len(has) == 1 else 'are'} on {_nodes_text(has)}")
    if new:
        parts.append(f"{len(new)} would go to {_nodes_text(new)}")
    if left and result.fits is None:
        parts.append(f"{left} {'has' if left == 1 else 'have'} no node yet")
    elif left:
        parts.append(f"{left} {'gets' if left == 1 else 'get'} no node")
    old = f", which replace {len(subject.outdated)} of an older template" * bool(subject.outdated)
    return f"{name} wants {counted(subject.replicas, 'pod')}{old}: {'; '.join(parts)}."


def _nodes_text(nodes: Sequence[str]) -> str:
    return some([name + f" ({count})" * (count > 1) for name, count in sorted(Counter(nodes).items())])


def _victims(answer: Answer) -> list[str]:
    victims = [f"{name} on {each.node}" for each in answer.outcome.placements for name in each.victims]
    return [f"That takes the preemption of {some(victims)}."] if victims else []


def _limits(result: Result) -> list[str]:
    """Says what can be told to a user who may not list everything."""
    if not result.hidden:
        return []
    message = next(
        filter(None, map(unscheduled_message, (result.answer.pod, *result.answer.subject.waiting))), ""
    )
    hidden = " or ".join(result.hidden).replace("pods", "the pods of all namespaces")
    return [
        *[f"The scheduler reports: {message}"] * bool(message),
        *[result.event] * bool(result.event),
        f"You may not list {hidden}. The whole answer and its advice need that.",
    ]


def _introduction(result: Result) -> str:
    answer = result.answer
    pod = result.answer.pod
    asks = some([f"{amount_text(name, amount)} of {name}" for name, amount in answer.shape.requests])
    name = "It" if result.is_about_pod else as_sentence(_pod_name(answer)).replace("Pod/", "pod/")
    text = f"{name} asks {asks or 'no resources'}."
    if result.hidden:
        return text
    fits = sum(not node.reasons for node in answer.nodes)
    verb = "would fit" if pod.spec.nodeName else "fit"
    if len(answer.nodes) == 1:
        does = "would" if pod.spec.nodeName else "does"
        count = f"the only node in question {does}{' not' * (not fits)} fit"
    else:
        count = f"{fits} of {len(answer.nodes)} nodes {'fits' if (fits, verb) == (1, 'fit') else verb}"
    when = (
        "if it were scheduled again now, " if pod.spec.nodeName else "apart from that, " * bool(answer.holds)
    )
    return f"{text} {as_sentence(when + count)}."


def _groups(nodes: Sequence[NodeAnswer], limit: int) -> tuple[list[tuple[str, NodeAnswer]], list[str]]:
    """Returns the name and the first node of each row, and a line for the nodes that get no row."""
    groups: dict[object, list[NodeAnswer]] = {}
    for node in nodes:
        groups.setdefault(node.likeness if len(nodes) > limit else node.name, []).append(node)
    shown = list(groups.values())[:limit]
    left = len(nodes) - sum(map(len, shown))
    rows = [(each[0].name + f" and {len(each) - 1} like it" * (len(each) > 1), each[0]) for each in shown]
    return rows, [f"... and {counted(left, 'other node')}: see --node NAME or -o json"] * bool(left)


def _scores(nodes: Sequence[NodeAnswer], limit: int) -> list[str]:
    """Returns the table of the nodes that fit, with the scores in which they differ."""
    if not nodes:
        return []
    plugins = dict.fromkeys(name for node in nodes for name in node.scores)
    deciding = [name for name in plugins if len({node.scores.get(name, 0) for node in nodes}) > 1]
    groups, rest = _groups(nodes, limit)
    rows = [["FITS", "SCORE", *deciding]]
    rows += [
        [name, str(sum(n.scores.values())), *(str(n.scores.get(each, 0)) for each in deciding)]
        for name, n in groups
    ]
    if len(nodes) > 1 and sum(nodes[0].scores.values()) == sum(nodes[1].scores.values()):
        rest.append("The scheduler takes any of the nodes with the highest score.")
    return [align("\n".join(map("\t".join, rows)), padding=3), *rest]


def _refusals(nodes: Sequence[NodeAnswer], limit: int) -> list[str]:
    if not nodes:
        return []
    groups, rest = _groups(nodes, limit)
    rows = ["NODE\tIN THE WAY"]
    for name, node in groups:
        texts = [reason.text for reason in node.reasons] or ["nothing that you may see"]
        rows += [f"{name * (not number)}\t{text}" for number, text in enumerate(texts)]
    return [align("\n".join(rows), padding=3), *rest]


def _others(result: Result, only: Collection[str], limit: int) -> list[str]:
    others = [node for node in result.answer.others if not only or node.name in only]
    return (
        [
            "Other nodes get no pod of it either:"
            if result.answer.is_stuck
            else "These nodes get no pod of it:",
            *_refusals(others, limit),
        ]
        if others and not result.is_about_pod
        else []
    )


def _shortage(answer: Answer) -> str:
    """Returns the sentence that sets the nearest node's shortage beside the measurements, if any."""
    return f"{nearest_of(answer)}." if answer.uses else ""


def _advice_lines(answer: Answer, namespace: str) -> Iterator[str]:
    if not answer.nodes:
        yield "The cluster has no nodes."
    elif not answer.advice:
        yield "No small change was found that helps."
    for number, advice in enumerate(answer.advice):
        if number < 2:
            yield ("The smallest change that helps:", "Instead of that:")[number]
        sentence, commands = advice_of(answer, advice, namespace)
        yield f"  {sentence}"
        yield from (f"    {command}" for command in commands)
    if answer.is_cut_short:
        yield "The search has reached its limit of work, so there may be a smaller change."
