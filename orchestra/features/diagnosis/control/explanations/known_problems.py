"""Joins a chain of causes with the cluster's problems, so that `why` agrees with `status`. It is pure."""

from collections.abc import Iterable

from orchestra.features.diagnosis.control.visibility import message_of
from orchestra.objects.problems.problem import Problem
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import insight_v1_pb2 as pb


def concerning(problems: Iterable[Problem], names: Iterable[ObjectName]) -> list[Problem]:
    wanted = set(names)
    return [each for each in problems if each.subject in wanted or not wanted.isdisjoint(each.affects)]


def add_problem(explanation: pb.Explanation, problem: Problem) -> None:
    """Adds a problem to the step of its subject, which is created if the chain has none."""
    message = message_of(problem)
    explanation.problems.append(message)
    steps = explanation.steps
    if problem.subject and not problem.is_explained:
        step = next((each for each in steps if each.ref == message.subject and not each.container), None)
        if steps and not problem.subject.name:
            step = steps[0]
        elif step is None:
            step = steps.add(depth=min(len(steps), 1), ref=message.subject, state=pb.WELL)
        if message.text not in step.text:
            step.text = f"{step.text} {message.text}".lstrip()
        step.advice.add(text=message.remedy)
        _worsen(step, message.state)
    if steps:
        _worsen(steps[0], message.state)


def _worsen(step: pb.Step, state: pb.State.ValueType) -> None:
    if step.state == pb.WELL or (state == pb.BAD and step.state != pb.FAILED):
        step.state = state
        step.is_warning = state == pb.BUSY
