"""Parses a pod's inter-pod rules for the scheduler: pod affinity, anti-affinity and topology spread.

A LabelSelector that is unset or invalid becomes NOTHING, the selector that never matches.

A rule's "scope" is the set of pods that it selects, by labels and namespaces. To avoid testing every pod
against every scope, `topology_counts.py` indexes both by "tags": a pod can be in a scope only if the two
share a tag. A tag is ANY_POD, (namespace,), or (namespace, label key, label value). For example, the scope
`app=web` in the namespace `shop` has the tag ("shop", "app", "web"), and so has each pod in that scope.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.objects.copying import copy_of
from orchestra.objects.selectors import IN, NOTHING, Requirement, Selector, selector_from
from orchestra.objects.temporary_replicas import STANDS_IN_FOR
from orchestra.pb import core, meta

# The tag that every pod has.
ANY_POD: Final = "*"
# A scope that would need more (namespace, key, value) tags than this is tagged with its namespaces only.
_LABEL_TAGS_MAX: Final = 32


@dataclass(frozen=True, slots=True)
class PodScope:
    """The pods that a rule selects."""

    # A canonical form of the other fields. Only it is compared, because a string is quick to hash.
    text: str
    selector: Selector = field(compare=False)
    namespaces: frozenset[str] = field(compare=False)
    # Selects further namespaces by their labels.
    namespace_selector: Selector = field(compare=False)

    def contains(
        self, namespace: str, labels: Mapping[str, str], namespace_labels: Mapping[str, str]
    ) -> bool:
        """Whether a pod is in the scope."""
        namespace_matches = namespace in self.namespaces or self.namespace_selector.matches(namespace_labels)
        return namespace_matches and self.selector.matches(labels)

    def tags(self) -> list[Hashable]:
        """Returns the scope's tags. For each pod in the scope, `tags_of` includes at least one of them."""
        if self.selector.nothing:
            return []
        if not self.namespace_selector.nothing:
            return [ANY_POD]
        for each in self.selector.requirements:
            if each.operator == IN and len(self.namespaces) * len(each.values) <= _LABEL_TAGS_MAX:
                return [
                    (namespace_name, each.key, value)
                    for namespace_name in self.namespaces
                    for value in each.values
                ]
        return [(namespace_name,) for namespace_name in self.namespaces]


def tags_of(namespace: str, labels: tuple[tuple[str, str], ...]) -> list[Hashable]:
    """Returns the tags of a pod with this namespace and these labels."""
    return [ANY_POD, (namespace,), *[(namespace, key, value) for key, value in labels]]


def _make_scope(
    selector: Selector, namespaces: frozenset[str], namespace_selector: Selector = NOTHING
) -> PodScope:
    return PodScope(
        repr((selector, sorted(namespaces), namespace_selector)), selector, namespaces, namespace_selector
    )


class AffinityTerm(NamedTuple):
    """One term of pod affinity or anti-affinity."""

    scope: PodScope
    # The topologyKey: the node label whose values divide the nodes into topology domains.
    key: str
    is_required: bool
    # Negative for anti-affinity. A required term has 1 or -1.
    weight: int


class SpreadConstraint(NamedTuple):
    """One topology spread constraint."""

    scope: PodScope
    # The topologyKey.
    key: str
    # True for whenUnsatisfiable: DoNotSchedule.
    is_required: bool
    max_skew: int
    min_domains: int
    # nodeAffinityPolicy: Honor. Nodes that fail the pod's node affinity or nodeSelector are left out.
    honors_affinity: bool
    # nodeTaintsPolicy: Honor. Nodes with a taint that the pod does not tolerate are left out.
    honors_taints: bool
    # The matchLabelKeys.
    label_keys: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PlacementRules:
    """All inter-pod rules of one pod."""

    # The serialized input that the rules come from. Equality and hashing use only this field, for speed.
    source: Hashable = None
    terms: tuple[AffinityTerm, ...] = field(default=(), compare=False)
    spreads: tuple[SpreadConstraint, ...] = field(default=(), compare=False)
    # The error of the first invalid selector, or "". API validation does not catch every invalid selector.
    selector_error: str = field(default="", compare=False)


NO_RULES: Final = PlacementRules()


def rules_of(pod: core.Pod) -> PlacementRules:
    """Returns the rules of a pod.

    The API server has already merged the matchLabelKeys and mismatchLabelKeys of affinity terms into their
    selectors.
    """
    spec = pod.spec
    if not spec.HasField("affinity") and not spec.topologySpreadConstraints:
        return NO_RULES
    affinity = spec.affinity
    constraints = spec.topologySpreadConstraints[:]
    if STANDS_IN_FOR in pod.metadata.annotations:
        # Otherwise the silent node would be the emptiest domain, and maxSkew would rule out all others.
        constraints = [copy_of(each) for each in constraints]
        for each in constraints:
            each.nodeTaintsPolicy = "Honor"
    rules = _parse_rules(
        pod.metadata.namespace,
        affinity.podAffinity.SerializeToString(deterministic=True),
        affinity.podAntiAffinity.SerializeToString(deterministic=True),
        *[each.SerializeToString(deterministic=True) for each in constraints],
    )
    labels = pod.metadata.labels
    from_labels = [(key, labels[key]) for each in rules.spreads for key in each.label_keys if key in labels]
    return _apply_match_label_keys(rules, tuple(dict.fromkeys(from_labels))) if from_labels else rules


@lru_cache(1024)
def _parse_rules(
    namespace: str, affinity: bytes, anti_affinity: bytes, *constraints: bytes
) -> PlacementRules:
    """Parses rules from serialized messages, which, unlike messages, can be keys of the cache."""
    errors: list[str] = []

    def selector(rule: core.PodAffinityTerm | core.TopologySpreadConstraint, field_name: str) -> Selector:
        message: meta.LabelSelector = getattr(rule, field_name)
        try:
            return selector_from(message if rule.HasField(field_name) else None)  # type: ignore[arg-type]
        except BadRequest as error:
            errors.append(error.message)
            return NOTHING

    def term(message: core.PodAffinityTerm, weight: int, *, is_required: bool) -> AffinityTerm:
        uses_own_namespace = not message.namespaces and not message.HasField("namespaceSelector")
        namespaces = frozenset([namespace] if uses_own_namespace else message.namespaces)
        scope = _make_scope(
            selector(message, "labelSelector"), namespaces, selector(message, "namespaceSelector")
        )
        return AffinityTerm(scope, message.topologyKey, is_required, weight)

    terms: list[AffinityTerm] = []
    sides: tuple[tuple[core.PodAffinity | core.PodAntiAffinity, int], ...] = (
        (core.PodAffinity.FromString(affinity), 1),
        (core.PodAntiAffinity.FromString(anti_affinity), -1),
    )
    for side, sign in sides:
        for required in side.requiredDuringSchedulingIgnoredDuringExecution:
            terms.append(term(required, sign, is_required=True))
        for preferred in side.preferredDuringSchedulingIgnoredDuringExecution:
            terms.append(term(preferred.podAffinityTerm, sign * preferred.weight, is_required=False))
    spreads = [
        SpreadConstraint(
            _make_scope(selector(each, "labelSelector"), frozenset([namespace])),
            each.topologyKey,
            is_required=each.whenUnsatisfiable != "ScheduleAnyway",
            max_skew=each.maxSkew,
            min_domains=each.minDomains or 1,
            honors_affinity=each.nodeAffinityPolicy != "Ignore",
            honors_taints=each.nodeTaintsPolicy == "Honor",
            label_keys=tuple(each.matchLabelKeys),
        )
        for each in map(core.TopologySpreadConstraint.FromString, constraints)
    ]
    if not terms and not spreads:
        return NO_RULES
    source = (namespace, affinity, anti_affinity, constraints)
    return PlacementRules(source, tuple(terms), tuple(spreads), errors[0] if errors else "")


@lru_cache(1024)
def _apply_match_label_keys(rules: PlacementRules, labels: tuple[tuple[str, str], ...]) -> PlacementRules:
    """Adds the pod's current values of the matchLabelKeys to each spread's selector, like kube-scheduler."""
    spreads = []
    for each in rules.spreads:
        selector = each.scope.selector
        keys = set(each.label_keys)
        from_labels = [Requirement(key, IN, (value,)) for key, value in labels if key in keys]
        selector = replace(
            selector, requirements=tuple(dict.fromkeys([*selector.requirements, *from_labels]))
        )
        spreads.append(each._replace(scope=_make_scope(selector, each.scope.namespaces)))
    return replace(rules, source=(rules.source, labels), spreads=tuple(spreads))
