"""Implements matchLabelKeys and mismatchLabelKeys in pod affinity and topology spread constraints.

When a pod is created, the API server turns each such key into a selector requirement. For a pod with the
label `app: web`, `matchLabelKeys: [app]` adds the requirement `app in (web)`.
"""

from collections.abc import Iterator

from orchestra.pb import core


def affinity_terms(spec: core.PodSpec) -> Iterator[core.PodAffinityTerm]:
    """Yields the terms of a pod's affinity and anti-affinity to other pods, required and preferred."""
    for affinity in (spec.affinity.podAffinity, spec.affinity.podAntiAffinity):
        yield from affinity.requiredDuringSchedulingIgnoredDuringExecution
        yield from (each.podAffinityTerm for each in affinity.preferredDuringSchedulingIgnoredDuringExecution)


def add_label_keys(pod: core.Pod) -> None:
    """Adds to a new pod's selectors the requirements implied by matchLabelKeys and mismatchLabelKeys."""
    labels = pod.metadata.labels
    terms: list[core.PodAffinityTerm | core.TopologySpreadConstraint] = [*affinity_terms(pod.spec)]
    terms += pod.spec.topologySpreadConstraints
    for term in terms:
        if not term.HasField("labelSelector"):
            continue
        for operator, field in (("In", "matchLabelKeys"), ("NotIn", "mismatchLabelKeys")):
            # A topology spread constraint has no mismatchLabelKeys.
            for key in getattr(term, field, ()):
                if key in labels:
                    term.labelSelector.matchExpressions.add(key=key, operator=operator, values=[labels[key]])
