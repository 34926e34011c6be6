"""Converts a pod's labels to a tuple, which is hashable and faster to compare than protobuf's map.

Controllers use the tuple as a dictionary key, to group pods that have equal labels.
"""

from orchestra.pb import core

# Pairs of key and value, sorted by key.
Labels = tuple[tuple[str, str], ...]


def labels_of(pod: core.Pod) -> Labels:
    """Returns a pod's labels, sorted by key."""
    labels = pod.metadata.labels
    return tuple([(key, labels[key]) for key in sorted(labels)])
