"""The plan of a workload that may sleep: when to ask the nodes, to put it to sleep, and to wake it.

A workload falls asleep in three steps. All nodes say that its Services were unused. Then its endpoints are
withdrawn while its pods run on, so that new connections are held. All nodes say the same again, which shows
that none has slipped in. Only then do the pods stop. Any use on the way begins everything again.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from enum import Enum
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.kinds import DEPLOYMENT, POD, REPLICA_SET, Kind
from orchestra.objects.kinds.families import WebhookLike
from orchestra.objects.selectors import selector_from

# How long a wake waits until the pods that were put to sleep are being deleted. If it did not wait, a pod
# could get a connection after its controller has decided to delete it.
LINGER_NS: Final = NS_PER_SECOND
# After a node was silent, the next question follows after this time, which doubles up to the limit.
RETRY_NS: Final = 100 * NS_PER_MS
RETRY_NS_MAX: Final = 30 * NS_PER_SECOND
# A node is reported after it has missed so many questions. A change of leader makes it miss a few.
SILENCES_REPORTED: Final = 6


class Action(Enum):
    """What the controller does next."""

    NONE = "none"
    ASK = "ask"
    SLEEP = "sleep"
    WAKE = "wake"


@dataclass(frozen=True, slots=True)
class Answer:
    """What the nodes have said of a workload's Services."""

    # The shortest time for which a node has seen none of them used.
    idle_ns: int
    # The nodes that have not answered.
    silent: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Memory:
    """What the leader remembers of a workload. Times are monotonic."""

    # Since when it may have been ready and unused. While it sleeps: since when it does.
    quiet_ns: int
    # How many answers in a row have found it idle. After the first its endpoints are withdrawn.
    idle_answers: int = 0
    is_asking: bool = False
    # How many questions in a row a node has missed, which nodes have missed the last, and when to ask again.
    silences: int = 0
    silent: Sequence[str] = ()
    retry_ns: int = 0


@dataclass(frozen=True, slots=True)
class SleepObserved:
    """A workload that sleeps or may do so."""

    # 0 if the workload is no longer to sleep.
    idle_ns: int
    is_asleep: bool = False
    # Whether a Service with an address selects its template.
    is_reachable: bool = True
    # Services that select some of its pods and not its template, so that they could not wake it.
    partial_services: Sequence[str] = ()
    # The admission webhooks that it serves itself, and that would have to admit its wake.
    webhooks: Sequence[str] = ()
    # Ready nodes whose agents cannot hold connections.
    old_nodes: Sequence[str] = ()
    # Whether all its replicas are ready, and no rollout is under way.
    is_settled: bool = True
    # Whether a connection waits for it, or a master passes a request on to it.
    is_used: bool = False
    # Whether it has pods that are not being deleted, and whether a slice lists one of them as ready.
    has_pods: bool = True
    is_listed: bool = True
    # The answer that has come since the last plan.
    answer: Answer | None = None


@dataclass(frozen=True, slots=True)
class SleepPlan:
    """The next step."""

    memory: Memory
    action: Action = Action.NONE
    # When to plan again although nothing has changed.
    again_ns: int | None = None
    # What keeps the workload from sleeping, if a person has to mend that.
    obstacle: str = ""


def plan(observed: SleepObserved, memory: Memory, now_ns: int) -> SleepPlan:
    """Decides the next step of a workload."""
    obstacle = _obstacle(observed)
    is_needed = observed.is_used or bool(obstacle) or not observed.idle_ns
    if observed.is_asleep:
        rest = Memory(memory.quiet_ns)
        if not is_needed:
            return SleepPlan(rest)
        if observed.has_pods and now_ns < memory.quiet_ns + LINGER_NS:
            return SleepPlan(rest, again_ns=memory.quiet_ns + LINGER_NS)
        return SleepPlan(rest, Action.WAKE, obstacle=obstacle)
    if obstacle or not observed.idle_ns or not observed.is_settled:
        return SleepPlan(Memory(now_ns), obstacle=obstacle)
    if observed.is_used:
        memory = Memory(now_ns)
    elif observed.answer is not None and memory.is_asking:
        memory = _answered(memory, observed.answer, observed.idle_ns, now_ns)
    if memory.silences >= SILENCES_REPORTED:
        obstacle = f"{_nodes(memory.silent, 'does', 'do')} not say whether its Services are in use"
    due_ns = max(memory.quiet_ns + observed.idle_ns, memory.retry_ns)
    if now_ns < due_ns:
        return SleepPlan(replace(memory, idle_answers=0, is_asking=False), again_ns=due_ns, obstacle=obstacle)
    if memory.idle_answers and observed.is_listed:
        return SleepPlan(replace(memory, idle_answers=1, is_asking=False))
    if memory.idle_answers >= 2:
        return SleepPlan(replace(memory, quiet_ns=now_ns), Action.SLEEP)
    if memory.is_asking:
        return SleepPlan(memory, obstacle=obstacle)
    return SleepPlan(replace(memory, is_asking=True), Action.ASK, obstacle=obstacle)


def reviews_wake(hook: WebhookLike, kind: Kind, namespace_labels: Mapping[str, str]) -> bool:
    """Whether an admission webhook may see one of the writes by which a workload of this kind wakes."""
    updated: tuple[Kind, ...] = (POD, kind, REPLICA_SET) if kind is DEPLOYMENT else (POD, kind)
    written: list[tuple[Kind, str]] = [(POD, "CREATE"), *((each, "UPDATE") for each in updated)]
    return selector_from(hook.namespaceSelector).matches(namespace_labels) and any(
        {"*", operation} & set(each.operations)
        and {"*", its.group} & set(each.rule.apiGroups)
        and {"*", its.plural} & {resource.partition("/")[0] for resource in each.rule.resources}
        for each in hook.rules
        for its, operation in written
    )


def _answered(memory: Memory, answer: Answer, idle_ns: int, now_ns: int) -> Memory:
    if answer.silent:
        wait_ns = min(RETRY_NS << min(memory.silences, 16), RETRY_NS_MAX)
        return Memory(
            memory.quiet_ns, silences=memory.silences + 1, silent=answer.silent, retry_ns=now_ns + wait_ns
        )
    if answer.idle_ns < idle_ns:
        return Memory(max(memory.quiet_ns, now_ns - answer.idle_ns))
    return Memory(memory.quiet_ns, memory.idle_answers + 1)


def _obstacle(observed: SleepObserved) -> str:
    if not observed.idle_ns:
        return ""
    if not observed.is_reachable:
        return "no Service with a cluster IP selects its pods, so no connection could wake it"
    if observed.partial_services:
        name = observed.partial_services[0]
        return (
            f'the Service "{name}" selects its pods by a label that its template lacks, and could not wake it'
        )
    if observed.webhooks:
        return (
            f'its own webhook "{observed.webhooks[0]}" would have to admit the pods that wake it: '
            "leave this namespace out with a namespaceSelector"
        )
    if observed.old_nodes:
        return f"{_nodes(observed.old_nodes, 'runs', 'run')} an agent that is too old to hold connections"
    return ""


def _nodes(names: Sequence[str], one_does: str, several_do: str) -> str:
    first = f'the node "{min(names)}"'
    return f"{first} {one_does}" if len(names) == 1 else f"{first} and {len(names) - 1} more {several_do}"
