"""Prints the chain of causes behind a problem, for `orchestra why` and `orchestra doctor`.

The leader explains an object as a tree of "steps", such as Ingress, Service, pod and container. The steps
contain no logs: this module requests those separately, with the user's permissions.
"""

import asyncio
import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import ApiError, Forbidden
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import insight_v1_pb2 as pb

_EXPLAIN_SECONDS: Final = 30.0
_LOG_LINES: Final = 8
_LOG_BYTES: Final = 4000
_LOG_SECONDS: Final = 5.0
# BAD: a user has to fix something. BUSY: the object is starting or rolling out. FAILED: a pod has failed.
_UNHEALTHY_STATES: Final = pb.BAD, pb.BUSY, pb.FAILED
_LOOPBACK: Final = re.compile(r"localhost|127\.0\.0\.1")
_REFUSED: Final = re.compile("connection refused|ECONNREFUSED", re.IGNORECASE)
_LOOPBACK_ADVICE: Final = (
    "It connects to localhost, which is its own pod. To reach another application, use the name of its "
    "Service or Compose service as the host."
)


class Log(NamedTuple):
    """The end of a container's log."""

    lines: Sequence[str] = ()
    # Why it could not be read, or "".
    problem: str = ""


class Diagnosis(NamedTuple):
    """The steps of an explanation, each with the log that belongs to it."""

    steps: Sequence[pb.Step] = ()
    logs: Sequence[Log] = ()
    problems: Sequence[pb.Problem] = ()

    @property
    def has_remarks(self) -> bool:
        """Whether the explained object has a fault or a warning, or is not ready yet."""
        return any(step.state in _UNHEALTHY_STATES for step in self.steps if step.depth == 0)

    @property
    def is_unhealthy(self) -> bool:
        """Like `has_remarks`, but a warning does not count, as it does not for `status` and `doctor`."""
        roots = (step for step in self.steps if step.depth == 0)
        return any(
            it.state in _UNHEALTHY_STATES and not (it.state == pb.BUSY and it.is_warning) for it in roots
        )


def ref_of(obj: ApiObject) -> pb.Ref:
    """Returns the reference with which to ask the leader about an object."""
    kind = kind_of(obj)
    return pb.Ref(group=kind.group, kind=kind.kind, namespace=obj.metadata.namespace, name=obj.metadata.name)


def explain_seconds(session: Session) -> float:
    """Returns how long to wait for an explanation. By default it outlasts the leader's limit on a check."""
    return session.options.request_timeout or _EXPLAIN_SECONDS


async def with_logs(session: Session, explanation: pb.Explanation) -> Diagnosis:
    """Returns an explanation's steps, with the last log lines of the containers that they name."""
    logs = await session.gather(_log_of(session, step) for step in explanation.steps)
    for step, log in zip(explanation.steps, logs, strict=True):
        if any(_LOOPBACK.search(line) and _REFUSED.search(line) for line in log.lines):
            step.advice.insert(0, pb.Advice(text=_LOOPBACK_ADVICE))
    return Diagnosis(explanation.steps, logs, explanation.problems)


async def _log_of(session: Session, step: pb.Step) -> Log:
    """Reads the log of a step's container.

    `step.log` is "current", "previous" (as in `kubectl logs --previous`), or "" if the step needs no log.
    """
    if not step.log:
        return Log(step.last_lines)
    problem = ""
    # If that log cannot be read, try the other one: the container may have ended or restarted since the
    # leader made the explanation.
    for previous in (step.log == "previous", step.log != "previous"):
        stream = session.client.logs(
            step.ref.namespace,
            step.ref.name,
            step.container,
            previous=previous,
            tail_lines=_LOG_LINES,
            limit_bytes=_LOG_BYTES,
        )
        try:
            async with asyncio.timeout(_LOG_SECONDS), stream:
                data = b"".join([piece async for piece in stream])
        except Forbidden:
            return Log(problem="You may not read its log.")
        except TimeoutError:
            return Log(problem="Its log cannot be read: its node does not answer.")
        except ApiError as error:
            problem = problem or f"Its log cannot be read: {error.message}."
        else:
            return Log(data.decode(errors="replace").rstrip().splitlines())
    return Log(problem=problem)


def _commands(advice: pb.Advice, flags: Sequence[str]) -> list[str]:
    return [f"{command} {shlex.join(flags)}".rstrip() for command in advice.commands]


def diagnosis_lines(diagnosis: Diagnosis, namespace: str, flags: Sequence[str]) -> list[str]:
    """Returns the steps as an indented tree.

    Objects outside `namespace` are printed with their namespace. `flags`, such as --context, are appended to
    each suggested command.
    """
    lines = []
    # `namespace`, followed by that of each ancestor of a step. A step shows its own only if it differs from
    # the last of these.
    namespaces = [namespace]
    for step, log in zip(diagnosis.steps, diagnosis.logs, strict=True):
        ref = step.ref
        about = f"container {step.container}" if step.container else f"{ref.kind.lower()}/{ref.name}"
        namespaces = namespaces[: step.depth + 1]
        if ref.namespace not in ("", namespaces[-1]):
            about += f" in {ref.namespace}"
        namespaces.append(ref.namespace)
        indent = "  " * step.depth
        lines.append(f"{indent}{about}: {step.text}")
        lines += (f"{indent}  {line}" for line in _details(step, log, flags))
    # An object's content must not control the terminal.
    return [printable(line.replace("\n", " ")) for line in lines]


def _details(step: pb.Step, log: Log, flags: Sequence[str]) -> Iterator[str]:
    for event in step.events:
        if event.warning:
            times = f" ({event.count} times)" if event.count > 1 else ""
            yield f"Warning {event.reason}{times}: {event.text}"
    if log.lines:
        yield "Its last lines:"
        yield from (f"  | {line}" for line in log.lines)
    elif log.problem:
        yield log.problem
    for advice in step.advice:
        yield advice.text
        yield from (f"  {command}" for command in _commands(advice, flags))


def data_of_steps(diagnosis: Diagnosis, flags: Sequence[str]) -> list[dict[str, object]]:
    """Returns the steps for `-o json` and `-o yaml`."""
    return [
        {
            "depth": step.depth,
            "kind": step.ref.kind,
            "namespace": step.ref.namespace,
            "name": step.ref.name,
            "container": step.container,
            "state": pb.State.Name(step.state),
            "text": step.text,
            "events": [
                {"reason": item.reason, "text": item.text, "count": item.count} for item in step.events
            ],
            "log": list(log.lines),
            "advice": [{"text": item.text, "commands": _commands(item, flags)} for item in step.advice],
        }
        for step, log in zip(diagnosis.steps, diagnosis.logs, strict=True)
    ]
