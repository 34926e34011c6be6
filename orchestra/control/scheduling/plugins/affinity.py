"""nodeSelector and node affinity."""

from orchestra.control.scheduling.view import NodeView, PodShape
from orchestra.objects.pods.placement import affinity_allows, term_matches

MAX_SCORE = 100
REFUSAL = "node(s) didn't match Pod's node affinity/selector"


class NodeAffinity:
    """Refuses nodes that do not match the nodeSelector or the required terms, and scores preferred terms."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) didn't match Pod's node affinity/selector`."""
        for key, value in shape.node_selector:
            if node.labels.get(key) != value:
                return REFUSAL
        return None if shape.affinity is None or affinity_allows(shape.affinity, node) else REFUSAL

    def score(self, shape: PodShape, node: NodeView) -> int:
        """The weight of the preferred terms that the node matches, in percent of all."""
        if shape.affinity is None or not shape.affinity.preferredDuringSchedulingIgnoredDuringExecution:
            return 0
        preferences = shape.affinity.preferredDuringSchedulingIgnoredDuringExecution
        total = sum(preference.weight for preference in preferences)
        met = sum(p.weight for p in preferences if term_matches(p.preference, node))
        return met * MAX_SCORE // total if total else 0
