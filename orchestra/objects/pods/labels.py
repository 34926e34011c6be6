"""A pod's labels as a value that can be hashed, and compared more quickly than protobuf's map."""

from orchestra.pb import core

Labels = tuple[tuple[str, str], ...]


def labels_of(pod: core.Pod) -> Labels:
    """Returns a pod's labels, sorted by key."""
    labels = pod.metadata.labels
    return tuple([(key, labels[key]) for key in sorted(labels)])
