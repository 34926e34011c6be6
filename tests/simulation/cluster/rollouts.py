"""Checks that rollouts respect maxUnavailable and maxSurge.

Only changes of the rollout count: not pods that a user deleted, that crashed, or whose node was lost or
shuts down, nor decisions that were made before these could be known.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from orchestra.objects import intstr
from orchestra.objects.kinds import DEPLOYMENT, NAMESPACE, NODE, POD, REPLICA_SET, Kind
from orchestra.pb import apps, core
from tests.simulation.cluster.state import (
    State,
    Violation,
    controller_uid,
    counted_replicas,
    is_active,
    is_deleting,
    is_finished,
    ready_since_ns,
    title,
)
from tests.virtual_loop import WALL_START_NS

NS = 1_000_000_000
# The time in which a rollout corrects changes that a user made to its ReplicaSets.
MEDDLED_SECONDS = 30.0


@dataclass(slots=True)
class _Rollout:
    """The recent history of a Deployment: pairs of time and value."""

    needed: deque[tuple[float, int]] = field(default_factory=deque)
    allowed: deque[tuple[float, int]] = field(default_factory=deque)
    strategies: deque[tuple[float, str]] = field(default_factory=deque)
    available: deque[tuple[float, int]] = field(default_factory=deque)
    # When pods were lost that the rollout did not delete.
    lost: deque[float] = field(default_factory=deque)
    # When its size or what decides of it was last changed: what is scaled down in proportion goes, ready or
    # not, as in Kubernetes.
    scaled_at: float = -1e9
    # When one of its ReplicaSets was last scaled up.
    grown_at: float = -1e9


class Rollouts:
    """Checks every change.

    user_deleted: uids of pods that a user deleted. meddled: when a user last changed ReplicaSets of a
    Deployment.
    """

    def __init__(
        self,
        state: State,
        now: Callable[[], float],
        time: Callable[[], float],
        lag_seconds: float,
        doubt_seconds: float,
    ) -> None:
        """now: seconds in which the cluster was writable. time: all seconds. doubt_seconds: the difference of
        clocks.
        """
        self.user_deleted: set[str] = set()
        self.meddled: dict[str, float] = {}
        self._state = state
        self._now = now
        self._time = time
        self._doubt_ns = round(doubt_seconds * NS)
        self._lag = lag_seconds
        self._rollouts: dict[str, _Rollout] = {}

    def saw(self, kind: Kind, old: Any | None, new: Any | None) -> None:
        """Checks a change that the state has already."""
        if kind is DEPLOYMENT:
            self._note_deployment(old, new)
        elif kind is REPLICA_SET:
            self._note_set(old, new)
        elif kind is POD:
            self._pod(old, new)

    def _note_deployment(self, old: apps.Deployment | None, new: apps.Deployment | None) -> None:
        if new is None:
            if old is not None:
                self._rollouts.pop(old.metadata.uid, None)
            return
        kept = self._rollouts.setdefault(new.metadata.uid, _Rollout())
        surge, unavailable = bounds(new)
        now = self._now()
        if old is None or _sizing(old) != _sizing(new):
            kept.scaled_at = now
        kept.needed.append((now, new.spec.replicas - unavailable))
        kept.allowed.append((now, new.spec.replicas + surge))
        kept.strategies.append((now, "paused" if new.spec.paused else new.spec.strategy.type))

    def _note_set(self, old: apps.ReplicaSet | None, new: apps.ReplicaSet | None) -> None:
        if new is None or new.spec.replicas <= (old.spec.replicas if old is not None else 0):
            return
        kept = self._rollouts.get(controller_uid(new))
        if kept is not None:
            kept.grown_at = self._now()

    def _deployment_of(self, pod: core.Pod | None) -> apps.Deployment | None:
        if pod is None:
            return None
        owner = self._state.by_uid(controller_uid(pod))
        if owner is None or not isinstance(owner, REPLICA_SET.message):
            return None
        above = self._state.by_uid(controller_uid(owner))
        return above if isinstance(above, DEPLOYMENT.message) else None

    def _pods(self, deployment: apps.Deployment) -> list[core.Pod]:
        return [
            pod
            for found in self._state.owned(REPLICA_SET, deployment.metadata.uid)
            for pod in self._state.owned(POD, found.metadata.uid)
        ]

    def _is_available(self, pod: core.Pod, deployment: apps.Deployment, doubt_ns: int = 0) -> bool:
        since = ready_since_ns(pod)
        if since is None or not is_active(pod):
            return False
        wall_ns = WALL_START_NS + round(self._time() * NS)
        owner = self._state.by_uid(controller_uid(pod))
        own_seconds = owner.spec.minReadySeconds if owner is not None else 0
        # A set that was just adopted, or whose Deployment was just changed, still says what it was told
        # before.
        return wall_ns - since >= max(deployment.spec.minReadySeconds, own_seconds) * NS - doubt_ns

    def _pod(self, old: core.Pod | None, new: core.Pod | None) -> None:
        deployment = self._deployment_of(new if new is not None else old)
        if deployment is None:
            return
        kept = self._rollouts[deployment.metadata.uid]
        was = old is not None and self._is_available(old, deployment)
        still = new is not None and self._is_available(new, deployment)
        # The clocks of the counting master and of the node differ.
        pods = self._pods(deployment)
        count = sum(self._is_available(pod, deployment, self._doubt_ns) for pod in pods)
        if was and not still:
            assert old is not None
            taken = new is None or is_deleting(new)
            if taken and not self._is_excused(old, deployment):
                self._check_taken(deployment, kept, old, count)
            else:
                kept.lost.append(self._now())
        if old is None and new is not None:
            self._check_made(deployment, kept, new)
        kept.available.append((self._now(), count))

    def _is_excused(self, pod: core.Pod, deployment: apps.Deployment) -> bool:
        """Whether something other than the rollout may have deleted the pod."""
        if pod.metadata.uid in self.user_deleted or is_deleting(deployment):
            return True
        owner = self._state.by_uid(controller_uid(pod))
        if owner is None or is_deleting(owner):
            return True
        namespace = self._state.get(NAMESPACE, "", pod.metadata.namespace)
        if namespace is None or is_deleting(namespace):
            return True
        node = self._state.get(NODE, "", pod.spec.nodeName)
        if node is None or any(c.reason == "NodeShutdown" for c in node.status.conditions):
            return True
        return any(t.effect == "NoExecute" for t in node.spec.taints)

    def meddle(self, owner: str) -> None:
        """A user changes ReplicaSets or pods of a Deployment."""
        self.meddled[owner] = self._now()

    def _is_meddled(self, deployment: apps.Deployment) -> bool:
        return self._now() - self.meddled.get(deployment.metadata.uid, -1e9) < MEDDLED_SECONDS

    def _check_taken(self, deployment: apps.Deployment, kept: _Rollout, pod: core.Pod, count: int) -> None:
        now, since = self._now(), self._now() - self._lag
        needed = min(_since(kept.needed, since))
        known = min(_since(kept.available, since), default=0)
        while kept.lost and kept.lost[0] < since:
            kept.lost.popleft()
        if _uses_recreate(kept, since) or self._is_meddled(deployment) or kept.scaled_at >= since:
            return
        if count + len(kept.lost) < min(needed, known):
            raise Violation(
                f"{title(pod)} was available and was taken at {now:.3f}: {count} available pods of "
                f"{title(deployment)} are left, {needed} are needed ({len(kept.lost)} lost otherwise)"
            )

    def _check_made(self, deployment: apps.Deployment, kept: _Rollout, pod: core.Pod) -> None:
        now, since = self._now(), self._now() - self._lag
        allowed = max(_since(kept.allowed, since))
        pods = self._pods(deployment)
        active = counted_replicas(pods)
        if self._is_meddled(deployment) or "paused" in _since(kept.strategies, since):
            return
        if kept.scaled_at >= since or kept.grown_at < kept.scaled_at:
            # A set may replace a pod of its own before its siblings have shrunk, and for as long as they may
            # not because nothing new is available yet.
            return
        if len(active) > allowed:
            raise Violation(
                f"{title(pod)} was made at {now:.3f}: {title(deployment)} has {len(active)} active pods, "
                f"{allowed} are allowed"
            )
        owner = self._state.by_uid(controller_uid(pod))
        if set(_since(kept.strategies, since)) == {"Recreate"} and is_current(owner, deployment):
            limit_ns = WALL_START_NS + round((self._time() - self._lag) * NS)
            for other in pods:
                made_ns = other.metadata.creationTimestamp.seconds * NS
                if (
                    controller_uid(other) != controller_uid(pod)
                    and not is_finished(other)
                    and made_ns < limit_ns
                ):
                    raise Violation(
                        f"{title(pod)} was made while {title(other)} of another revision was there"
                    )


def _sizing(deployment: apps.Deployment) -> tuple[int, bool, bytes]:
    spec = deployment.spec
    return spec.replicas, spec.paused, spec.strategy.SerializeToString(deterministic=True)


def _uses_recreate(kept: _Rollout, since: float) -> bool:
    return "Recreate" in _since(kept.strategies, since)


def _since(history: deque[tuple[float, Any]], since: float) -> list[Any]:
    """All values since a time."""
    while len(history) > 1 and history[1][0] <= since:
        history.popleft()
    return [value for _, value in history]


def is_current(found: apps.ReplicaSet, deployment: apps.Deployment) -> bool:
    """Whether the ReplicaSet has the Deployment's current template."""
    template = core.PodTemplateSpec()
    template.CopyFrom(found.spec.template)
    template.metadata.labels.pop("pod-template-hash", None)
    return bool(template == deployment.spec.template)


def bounds(deployment: apps.Deployment) -> tuple[int, int]:
    """maxSurge and maxUnavailable as numbers."""
    if deployment.spec.strategy.type == "Recreate":
        return 0, deployment.spec.replicas
    rolling, replicas = deployment.spec.strategy.rollingUpdate, deployment.spec.replicas
    surge = intstr.resolve(rolling.maxSurge, replicas, True)
    unavailable = intstr.resolve(rolling.maxUnavailable, replicas, False)
    if surge == 0 and unavailable == 0:
        unavailable = 1
    return surge, min(unavailable, replicas)
