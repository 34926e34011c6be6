"""Decides when to scale an idle workload to zero and back, a feature that Kubernetes lacks.

A workload *sleeps* while it is scaled to zero replicas. It *wakes*, which restores its replicas, when a
connection to one of its Services arrives. A *survey* asks all nodes how long the workload's Services have
been idle. Going to sleep has four steps:

1. A survey finds that the Services have been idle long enough.
2. The workload's endpoints are *withdrawn*: they are marked as not ready while the pods keep running. The
   nodes' Service proxies then *hold* new connections: they keep them waiting until an endpoint is ready.
3. A second survey confirms that no connection has arrived in between.
4. The workload is scaled to zero.

Any use of a Service restarts this sequence. All times are monotonic.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.kinds import DEPLOYMENT, POD, REPLICA_SET, Kind
from orchestra.objects.kinds.families import WebhookLike
from orchestra.objects.selectors import selector_from
from orchestra.objects.workloads.scale_to_zero import WAITING_FOR_SLEEP
from orchestra.pb import autoscaling_v2 as v2

# A workload that must wake right after it was scaled to zero first waits up to this long for its old pods to
# be marked for deletion. Otherwise a held connection could go to a pod that is about to be deleted.
POD_DELETION_WAIT_NS: Final = NS_PER_SECOND
# The delay before another survey after a node has not answered. It doubles each time, up to the maximum.
RETRY_NS: Final = 100 * NS_PER_MS
RETRY_NS_MAX: Final = 30 * NS_PER_SECOND
# After this many consecutive failed surveys, an Event names the nodes that do not answer. A few failures are
# normal when another master becomes the leader.
FAILED_SURVEYS_BEFORE_EVENT: Final = 6


class SleepAction(Enum):
    """What the controller does next."""

    NONE = "none"
    # Request a survey.
    SURVEY = "survey"
    SLEEP = "sleep"
    WAKE = "wake"


@dataclass(frozen=True, slots=True)
class SurveyResult:
    """The result of a survey for one workload."""

    # How long the workload has been idle: the shortest time that any node reports for any of its Services.
    idle_ns: int
    # The nodes that have not answered. If there are any, `idle_ns` is meaningless.
    silent_nodes: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SleepState:
    """What the controller remembers of a workload between calls of `plan`. It is kept only in memory."""

    # When the workload was last known to be in use or not ready. While it sleeps, this is instead the time
    # at which it was scaled to zero.
    idle_since_ns: int
    # How many consecutive surveys have found it idle. Its endpoints are withdrawn while this is above 0.
    idle_surveys: int = 0
    # Whether a survey has been requested whose result has not arrived yet.
    is_survey_pending: bool = False
    # How many consecutive surveys have failed because a node did not answer.
    failed_surveys: int = 0
    # The nodes that did not answer the last survey.
    silent_nodes: Sequence[str] = ()
    # The earliest time of the next survey.
    retry_at_ns: int = 0


@dataclass(frozen=True, slots=True)
class SleepObserved:
    """The inputs of a plan: the observed state of one workload."""

    # A setting from its annotation: for how long it must be idle before it sleeps. 0 means never to sleep.
    idle_ns: int
    is_asleep: bool = False
    # Whether a Service with a cluster IP selects its pod template, so that a connection could wake it.
    is_reachable: bool = True
    # The Services that select some of its pods but not its template, and so could not wake it.
    partial_services: Sequence[str] = ()
    # The admission webhooks that this workload's pods serve, and that the API server would call when the
    # workload is scaled up. While it sleeps nothing would answer those calls, so it could not wake.
    webhooks: Sequence[str] = ()
    # Whether all its replicas are ready, and no rollout is in progress.
    is_settled: bool = True
    # Whether an autoscaler with a minimum of zero replicas still needs some, and would wake it again at once.
    is_needed: bool = False
    # Whether a connection to it has been reported and not handled yet, or the API server is proxying a
    # request to it.
    is_used: bool = False
    # Whether it has pods that are not being deleted.
    has_pods: bool = True
    # Whether its pods still count as ready endpoints. This becomes False some time after the endpoints are
    # withdrawn, when the EndpointSlices have been updated.
    is_listed: bool = True
    # The result of a survey, if one has arrived since the last plan.
    survey_result: SurveyResult | None = None


@dataclass(frozen=True, slots=True)
class SleepPlan:
    """The next step of a workload, and the state to pass to its next plan."""

    state: SleepState
    action: SleepAction = SleepAction.NONE
    # The time at which to plan again even if nothing has changed.
    replan_at_ns: int | None = None
    # The reason why the workload cannot sleep, if a user has to fix that. Otherwise "".
    obstacle: str = ""


def plan(observed: SleepObserved, state: SleepState, now_ns: int) -> SleepPlan:
    """Decides the next step of a workload."""
    obstacle = _obstacle(observed)
    must_run = observed.is_used or bool(obstacle) or not observed.idle_ns
    if observed.is_asleep:
        sleeping = SleepState(state.idle_since_ns)
        if not must_run:
            return SleepPlan(sleeping)
        if observed.has_pods and now_ns < state.idle_since_ns + POD_DELETION_WAIT_NS:
            return SleepPlan(sleeping, replan_at_ns=state.idle_since_ns + POD_DELETION_WAIT_NS)
        return SleepPlan(sleeping, SleepAction.WAKE, obstacle=obstacle)
    if obstacle or not observed.idle_ns or not observed.is_settled or observed.is_needed:
        return SleepPlan(SleepState(now_ns), obstacle=obstacle)
    if observed.is_used:
        state = SleepState(now_ns)
    elif observed.survey_result is not None and state.is_survey_pending:
        state = _after_survey(state, observed.survey_result, required_idle_ns=observed.idle_ns, now_ns=now_ns)
    if state.failed_surveys >= FAILED_SURVEYS_BEFORE_EVENT:
        obstacle = _silence_of(state.silent_nodes)
    due_ns = max(state.idle_since_ns + observed.idle_ns, state.retry_at_ns)
    if now_ns < due_ns:
        return SleepPlan(
            replace(state, idle_surveys=0, is_survey_pending=False), replan_at_ns=due_ns, obstacle=obstacle
        )
    if state.idle_surveys and observed.is_listed:
        # The second survey counts only if it starts after the EndpointSlices show the pods as not ready.
        return SleepPlan(replace(state, idle_surveys=1, is_survey_pending=False))
    if state.idle_surveys >= 2:
        return SleepPlan(replace(state, idle_since_ns=now_ns), SleepAction.SLEEP)
    if state.is_survey_pending:
        return SleepPlan(state, obstacle=obstacle)
    return SleepPlan(replace(state, is_survey_pending=True), SleepAction.SURVEY, obstacle=obstacle)


def needs_replicas(autoscaler: v2.HorizontalPodAutoscaler) -> bool:
    """Whether an autoscaler keeps its target awake. One with a minimum above zero never does."""
    is_waiting = any(each.reason == WAITING_FOR_SLEEP for each in autoscaler.status.conditions)
    return autoscaler.spec.minReplicas == 0 and not is_waiting


def is_wake_intercepted(hook: WebhookLike, kind: Kind, namespace_labels: Mapping[str, str]) -> bool:
    """Whether an admission webhook may be called for a write that is needed to wake a workload of `kind`."""
    updated: tuple[Kind, ...] = (POD, kind, REPLICA_SET) if kind is DEPLOYMENT else (POD, kind)
    written: list[tuple[Kind, str]] = [(POD, "CREATE"), *((each, "UPDATE") for each in updated)]
    # In protobuf, a webhook's rule has its apiGroups and resources in the nested message `rule`.
    return selector_from(hook.namespaceSelector).matches(namespace_labels) and any(
        {"*", operation} & set(each.operations)
        and {"*", written_kind.group} & set(each.rule.apiGroups)
        and {"*", written_kind.plural} & {resource.partition("/")[0] for resource in each.rule.resources}
        for each in hook.rules
        for written_kind, operation in written
    )


def _after_survey(state: SleepState, result: SurveyResult, required_idle_ns: int, now_ns: int) -> SleepState:
    """Returns the state after a survey's result."""
    if result.silent_nodes:
        wait_ns = min(RETRY_NS << min(state.failed_surveys, 16), RETRY_NS_MAX)
        return SleepState(
            state.idle_since_ns,
            failed_surveys=state.failed_surveys + 1,
            silent_nodes=result.silent_nodes,
            retry_at_ns=now_ns + wait_ns,
        )
    if result.idle_ns < required_idle_ns:
        return SleepState(max(state.idle_since_ns, now_ns - result.idle_ns))
    return SleepState(state.idle_since_ns, state.idle_surveys + 1)


def _obstacle(observed: SleepObserved) -> str:
    """Returns the reason why the workload must not sleep, for an event, or "" if there is none."""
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
    return ""


def _silence_of(nodes: Sequence[str]) -> str:
    """Returns the obstacle that these nodes have not answered the surveys."""
    first = f'the node "{min(nodes)}"'
    subject = f"{first} does" if len(nodes) == 1 else f"{first} and {len(nodes) - 1} more do"
    return f"{subject} not say whether its Services are in use"
