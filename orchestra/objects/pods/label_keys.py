"""matchLabelKeys and mismatchLabelKeys: selectors that take their values from the labels of their pod."""

from collections.abc import Iterator

from orchestra.pb import core


def affinity_terms(spec: core.PodSpec) -> Iterator[core.PodAffinityTerm]:
    """Yields the terms of a pod's affinity and anti-affinity to other pods, required and preferred."""
    for affinity in (spec.affinity.podAffinity, spec.affinity.podAntiAffinity):
        yield from affinity.requiredDuringSchedulingIgnoredDuringExecution
        yield from (each.podAffinityTerm for each in affinity.preferredDuringSchedulingIgnoredDuringExecution)


def add_label_keys(pod: core.Pod) -> None:
    """Adds to each selector of a new pod a requirement for each of its keys that the pod has as a label."""
    labels = pod.metadata.labels
    terms: list[core.PodAffinityTerm | core.TopologySpreadConstraint] = [*affinity_terms(pod.spec)]
    terms += pod.spec.topologySpreadConstraints
    for term in terms:
        for operator, field in (("In", "matchLabelKeys"), ("NotIn", "mismatchLabelKeys")):
            for key in getattr(term, field, ()) if term.HasField("labelSelector") else ():
                if key in labels:
                    term.labelSelector.matchExpressions.add(key=key, operator=operator, values=[labels[key]])
