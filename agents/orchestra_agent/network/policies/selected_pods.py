"""Tracks which NetworkPolicies select each pod of the node, and builds the nftables table's desired state."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain

from orchestra.pb import core
from orchestra_agent.network.policies.catalog import PodPolicies, PolicyCatalog
from orchestra_agent.network.policies.model import DesiredTableState


@dataclass(slots=True)
class PodPolicyEntry:
    """The policy state of one pod without `hostNetwork`."""

    pod: core.Pod
    # The offset of its address in the node's pod CIDR, or None until it has an address. It is 0 on a node
    # without a pod network, where no policy is enforced.
    number: int | None
    # The policies that select the pod, and the pod's named container ports. None if no policy selects it.
    policies: PodPolicies | None
    # Whether `policies` is frozen. A pod is pinned once the master has deleted it: it may still be running,
    # but the master no longer sends its policies.
    is_pinned: bool = False
    # The message of the last Event which said that its policies are not enforced; "" while they are.
    warning: str = ""


class SelectedPods:
    """Matches pods against a catalog, and matches them again only after a change of policies."""

    def __init__(self, catalog: PolicyCatalog) -> None:
        self._catalog = catalog
        # By the pod's uid.
        self._entries: dict[str, PodPolicyEntry] = {}
        # The version of the catalog against which the entries were last matched.
        self._version = catalog.version
        # Cached for `DesiredTableState.ranges`, and reset to None when the policies change.
        self._ranges: dict[str, str] | None = None

    def set_pod(self, pod: core.Pod, number: int | None) -> bool:
        """Adds or replaces a pod. Returns whether that makes a difference to what is enforced.

        A pinned pod is unpinned if `pod` is a different Python object than last time, which means that the
        master has sent the pod again. To change only `number`, the caller passes the same object.
        """
        entry = self._entries.setdefault(pod.metadata.uid, PodPolicyEntry(pod, None, None))
        entry.is_pinned = entry.is_pinned and pod is entry.pod
        policies = entry.policies if entry.is_pinned else self._catalog.policies_of(pod)
        has_changed = entry.number != number or entry.policies != policies
        is_or_was_selected = policies is not None or entry.policies is not None
        entry.pod = pod
        entry.number = number
        entry.policies = policies
        return has_changed and is_or_was_selected

    def has_number(self, uid: str) -> bool:
        """Returns whether a pod has been given its own address, or the node's network namespace."""
        return uid in self._entries and self._entries[uid].number is not None

    def remove_pod(self, uid: str) -> bool:
        """Removes a pod. Returns whether that makes a difference to what is enforced."""
        entry = self._entries.pop(uid, None)
        return entry is not None and entry.policies is not None

    def pin(self, uids: Iterable[str]) -> None:
        """Makes these pods keep their current policies, whatever happens to those in the catalog."""
        self._match()
        for uid in uids:
            self._entries[uid].is_pinned = True

    def selected(self, uid: str) -> PodPolicyEntry | None:
        """Returns the entry of a pod, if a policy selects it."""
        self._match()
        entry = self._entries.get(uid)
        return entry if entry is not None and entry.policies is not None else None

    def all_selected(self) -> Iterator[tuple[PodPolicyEntry, PodPolicies]]:
        """Yields the pods that a policy selects, each with its policies."""
        self._match()
        return ((each, each.policies) for each in self._entries.values() if each.policies is not None)

    def take_desired_state(self, *, everything: bool) -> DesiredTableState:
        """Returns the desired state of the table.

        Of the addresses of the policies' peers, it has only those that have changed since the last call,
        unless `everything` is true.
        """
        pods = {entry.number: policies for entry, policies in self.all_selected() if entry.number}
        if self._ranges is None:
            pinned = (selecting.policies for entry, selecting in self.all_selected() if entry.is_pinned)
            # `rule.ranges` is "" for a rule without ipBlocks.
            self._ranges = {
                rule.ranges: policy.namespace
                for policy in chain(self._catalog.policies(), *pinned)
                for rules in policy.rules.values()
                for rule in rules
                if rule.ranges
            }
        return DesiredTableState(
            pods, self._catalog.take_peers(everything=everything), self._ranges, self._version
        )

    def _match(self) -> None:
        """Recomputes which policies select each unpinned pod, if the policies have changed."""
        if self._version != self._catalog.version:
            self._version = self._catalog.version
            self._ranges = None
            for entry in self._entries.values():
                if not entry.is_pinned:
                    entry.policies = self._catalog.policies_of(entry.pod)
