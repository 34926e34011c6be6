"""Finds the names of the NetworkPolicies that select a pod, without evaluating their rules.

Not every node can enforce NetworkPolicies, so the scheduler keeps a pod that a policy selects off those that
cannot.
"""

from collections.abc import Iterable, Iterator

from orchestra.objects.selectors import Selector, selector_from
from orchestra.objects.traffic.indexes import SelectorIndex
from orchestra.pb import core, networking


class PolicySelections:
    """An index of NetworkPolicies by their pod selectors."""

    def __init__(self, policies: Iterable[networking.NetworkPolicy] = ()) -> None:
        # The pod selector of each policy, by the policy's (namespace, name).
        self._selectors: dict[tuple[str, str], Selector] = {}
        self._index = SelectorIndex[tuple[str, str]]()
        for policy in policies:
            self.policy_changed(None, policy)

    def policy_changed(
        self, old: networking.NetworkPolicy | None, new: networking.NetworkPolicy | None
    ) -> None:
        """Updates the index. It can serve as the handler of an informer for NetworkPolicies."""
        if old is not None:
            key = old.metadata.namespace, old.metadata.name
            del self._selectors[key]
            self._index.remove(key, old.metadata.namespace)
        if new is not None:
            key = new.metadata.namespace, new.metadata.name
            self._selectors[key] = selector_from(new.spec.podSelector)
            self._index.add(key, new.metadata.namespace, self._selectors[key])

    def policy_names(self, pod: core.Pod) -> Iterator[str]:
        """Yields the names of the policies that select a pod. No policy selects a pod with hostNetwork."""
        if self._selectors and not pod.spec.hostNetwork:
            labels = dict(pod.metadata.labels)
            for namespace, name in self._index.candidates(pod.metadata.namespace, labels):
                if self._selectors[namespace, name].matches(labels):
                    yield name

    def first_of(self, pod: core.Pod) -> str:
        """Returns the name of a policy that selects a pod, or ""."""
        return next(self.policy_names(pod), "")
