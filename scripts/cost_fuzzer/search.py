"""The cost fuzzer's search. It tries many inputs at a small size, and grows those that cost the most.

The seed decides which inputs are tried. Which of them are grown also depends on the measured costs.
"""

import heapq
import random
from collections import Counter
from typing import Final, NamedTuple

from orchestra.objects import kinds
from scripts.cost_fuzzer.calls import CALLS
from scripts.cost_fuzzer.extensions import EXTENSIONS
from scripts.cost_fuzzer.growing import field_at, growth_points
from scripts.cost_fuzzer.sending import FORMS

SMALL: Final = 250
# Just below the limit of values of a built-in object.
LARGE: Final = 24_500
# The most empty messages that a gRPC request can hold.
HUGE: Final = 1_000_000
_PROBES_PER_GROWN: Final = 6
# An input that was stored has reached the controllers, whose cost a small size hardly shows.
_STORED_FACTOR: Final = 2


class Input(NamedTuple):
    """One input. As text, such as `Pod:spec.containers,4000,grpc,dry`, it can be given to `--replay`."""

    # A key of EXTENSIONS or of CALLS, or growth points of one kind, joined by "+".
    shape: str
    size: int = LARGE
    form: str = "json"
    is_dry_run: bool = False
    # Whether the items of a grown list have no fields.
    is_empty: bool = False

    def __str__(self) -> str:
        flags = [word for word, is_set in (("dry", self.is_dry_run), ("empty", self.is_empty)) if is_set]
        return ",".join((self.shape, str(self.size), self.form, *flags))

    @classmethod
    def parse(cls, text: str) -> "Input":
        """The reverse of `str`. All but the shape may be left out."""
        shape, *words = text.split(",")
        size = next((int(word) for word in words if word.isdecimal()), LARGE)
        form = next((word for word in words if word in FORMS), "json")
        return cls(shape, size, form, "dry" in words, "empty" in words)


# Inputs that have paused a master before. A run begins with them.
KNOWN: Final = [
    Input.parse(text)
    for text in [
        "Pod:spec.containers,50000,grpc,dry,empty",
        "Pod:spec.containers,1000000,grpc,dry,empty",
        "Pod:spec.containers,7000,grpc,dry,empty",
        "Pod:spec.containers,protobuf",
        "Pod:spec.volumes",
        "Pod:metadata.labels",
        "Pod:spec.nodeSelector",
        "Pod:spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution",
        "Pod:spec.containers.resources.limits",
        "Pod:spec.imagePullSecrets",
        "Pod:spec.containers.image",
        "Pod:spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution",
        "Service:spec.ports",
        "Service:spec.externalIPs",
        "Service:spec.selector",
        "NetworkPolicy:spec.podSelector.matchExpressions",
        "ReplicaSet:metadata.finalizers,grpc",
        "Pod:spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.namespaces,grpc",
        "StatefulSet:spec.template.spec.containers,merge",
        "ResourceQuota:spec.hard,grpc",
        "ClusterRole:aggregationRule.clusterRoleSelectors,strategic",
        "NetworkPolicy:spec.ingress.from,grpc",
        "NetworkPolicy:spec.ingress,grpc-apply",
        "CustomResourceDefinition:status.acceptedNames.shortNames,grpc-apply",
        "DaemonSet:status.conditions",
        "HorizontalPodAutoscaler:status.currentMetrics",
        "revision:json,grpc-merge",
        "pod:limit-range",
        "replicas:ports",
        "pattern:repeats",
        "pattern:optional",
        "route:pattern",
        "schema:empty",
        "schema:default",
        "custom:keys",
        "etcd:ranges",
        "etcd:empty-operations",
    ]
]


class Search:
    """Proposes inputs, and learns from what they cost."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self._special = [*EXTENSIONS, *CALLS]
        self._rng.shuffle(self._special)
        self._proposed = 0
        # The small inputs that have not been grown yet, the most expensive first.
        self._promising: list[tuple[float, Input]] = []
        # How often each field has been probed. Many kinds share fields, such as those of a pod.
        self._probed: Counter[str] = Counter()

    def propose(self) -> Input:
        """Returns the next input."""
        self._proposed += 1
        rng = self._rng
        if self._proposed % _PROBES_PER_GROWN or not self._promising:
            return self._probe()
        is_dry_run = rng.random() < 0.1
        if self._special and rng.random() < 0.3:
            return Input(self._special.pop(), LARGE, rng.choice(FORMS), is_dry_run)
        _, best = heapq.heappop(self._promising)
        if best.is_empty and rng.random() < 0.3:
            return best._replace(size=HUGE, form=rng.choice(("grpc", "protobuf")))
        # Two large fields of one object may cost their product.
        kind = kinds.BY_NAME[best.shape.partition(":")[0]]
        shape = f"{best.shape}+{self._point(kind)}" if rng.random() < 0.25 else best.shape
        return Input(shape, LARGE, rng.choice(FORMS), is_dry_run, best.is_empty)

    def _probe(self) -> Input:
        rng = self._rng
        # A kind with more fields is tried more often, but not in proportion.
        [kind] = rng.choices(kinds.KINDS, [len(growth_points(each)) ** 0.5 for each in kinds.KINDS])
        point = self._point(kind)
        self._probed[field_at(point).full_name] += 1
        return Input(point, SMALL, "grpc", is_empty=rng.random() < 0.15)

    def _point(self, kind: kinds.Kind) -> str:
        """Picks a growth point. It prefers lists and maps, short paths, and fields that are still untried."""
        points = growth_points(kind)

        def weight(point: str) -> float:
            field = field_at(point)
            return (
                (20 if field.is_repeated else 1)
                / (1 + point.count("."))
                / (1 + self._probed[field.full_name]) ** 2
            )

        return self._rng.choices(points, list(map(weight, points)))[0]

    def learn(self, tried: Input, cpu_seconds: float, *, was_stored: bool) -> None:
        """Notes what an input has cost the masters."""
        if tried.size == SMALL:
            score = cpu_seconds * (_STORED_FACTOR if was_stored else 1)
            heapq.heappush(self._promising, (-score, tried))
