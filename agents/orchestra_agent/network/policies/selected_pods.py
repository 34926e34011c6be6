"""The node's pods, each with the policies that select it. Pure."""

from collections.abc import Iterable, Iterator
from itertools import chain

from orchestra.base.records import dataclass
from orchestra.pb import core
from orchestra_agent.network.policies.catalog import Catalog, Subject
from orchestra_agent.network.policies.model import Wanted


@dataclass(slots=True)
class Entry:
    """One pod that does not ask for its node's network."""

    pod: core.Pod
    # Its number in the node's ranges: 0 if it shares the node's network, and None until that is decided.
    number: int | None
    # None if no policy selects it.
    subject: Subject | None
    # Whether it keeps its policies. The masters do not know the pod any more, and so do not send them.
    is_pinned: bool = False
    # The last thing that an event has said about its policies.
    warning: str = ""


class Roster:
    """Matches pods against a catalog, and matches them again only after a change of policies."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._entries: dict[str, Entry] = {}
        self._version = catalog.version
        self._ranges: dict[str, str] | None = None

    def set_pod(self, pod: core.Pod, number: int | None) -> bool:
        """Adds or replaces a pod. Returns whether that makes a difference to what is enforced."""
        subject = self._catalog.subject(pod)
        entry = self._entries.setdefault(pod.metadata.uid, Entry(pod, None, None))
        before = entry.number, entry.subject
        entry.pod = pod
        entry.number = number
        entry.subject = subject
        entry.is_pinned = False
        return before != (number, subject) and any((before[1], subject))

    def is_placed(self, uid: str) -> bool:
        """Whether a pod has its number."""
        return uid in self._entries and self._entries[uid].number is not None

    def remove_pod(self, uid: str) -> bool:
        """Removes a pod. Returns whether that makes a difference to what is enforced."""
        entry = self._entries.pop(uid, None)
        return entry is not None and entry.subject is not None

    def pin(self, uids: Iterable[str]) -> None:
        """Lets these pods keep the policies that they have."""
        self._match()
        for uid in uids:
            self._entries[uid].is_pinned = True

    def selected(self, uid: str) -> Entry | None:
        """Returns the entry of a pod, if a policy selects it."""
        self._match()
        entry = self._entries.get(uid)
        return entry if entry is not None and entry.subject is not None else None

    def subjects(self) -> Iterator[tuple[Entry, Subject]]:
        """Yields the pods that a policy selects."""
        self._match()
        return ((each, each.subject) for each in self._entries.values() if each.subject is not None)

    def take_wanted(self, *, everything: bool) -> Wanted:
        """Returns what the table is to enforce. Without `everything` it has only the changed addresses."""
        pods = {entry.number: subject for entry, subject in self.subjects() if entry.number}
        if self._ranges is None:
            pinned = (subject.policies for entry, subject in self.subjects() if entry.is_pinned)
            self._ranges = {
                rule.ranges: policy.namespace
                for policy in chain(self._catalog.policies(), *pinned)
                for rules in policy.rules.values()
                for rule in rules
                if rule.ranges
            }
        return Wanted(pods, self._catalog.take_peers(everything=everything), self._ranges, self._version)

    def _match(self) -> None:
        if self._version != self._catalog.version:
            self._version = self._catalog.version
            self._ranges = None
            for entry in self._entries.values():
                if not entry.is_pinned:
                    entry.subject = self._catalog.subject(entry.pod)
