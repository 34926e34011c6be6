"""Holds the routes of all sources, and returns the entries that have changed."""

from collections import Counter
from collections.abc import Callable, Iterable, Set
from typing import NamedTuple

from orchestra.features.ingress.control.route_table.merging import merge_host_parts
from orchestra.features.ingress.control.route_table.seniority import Seniority
from orchestra.features.ingress.control.route_table.sources import (
    HostKey,
    HostPart,
    RouteConflict,
    SourceRoutes,
    parent_wildcard,
)
from orchestra.features.ingress.control.route_table.tenancy import (
    Arbitration,
    Parts,
    arbitrate,
    needs_arbitration,
)
from orchestra.pb import routes_v1_pb2 as routes


class EntryChange(NamedTuple):
    """A changed entry. Its key is a HostKey, ("front", NAME) or ("certificate", NAME)."""

    key: tuple[object, ...]
    # An encoded Piece.
    encoded_entry: bytes
    removed: bool = False


def entry_removal(key: tuple[object, ...]) -> EntryChange:
    """Returns the change that removes the entry with this key."""
    if isinstance(key, HostKey):
        entry = routes.Piece(host=routes.Host(front=key.front, name=key.name, one_label=key.one_label))
    elif key[0] == "front":
        entry = routes.Piece(front=routes.Front(name=str(key[1])))
    else:
        entry = routes.Piece(certificate=routes.Certificate(name=str(key[1])))
    return EntryChange(key, entry.SerializeToString(), removed=True)


# Sorts sources from the oldest: (creation time, NAMESPACE/NAME, KIND/NAMESPACE/NAME).
_AgeKey = tuple[int, str, str]


def _age_key(source_routes: SourceRoutes) -> _AgeKey:
    return source_routes.created, source_routes.source.partition("/")[2], source_routes.source


def _by_age(parts: dict[_AgeKey, HostPart]) -> Parts:
    return [(age[2], parts[age]) for age in sorted(parts)]


class RouteTable:
    """The routes of all sources.

    changed: called when `take_changes()` has something to return.
    conflicts_changed: called by `take_changes()` with each source whose `conflicts_of()` has changed.
    """

    def __init__(
        self,
        changed: Callable[[], None] = lambda: None,
        conflicts_changed: Callable[[str], None] = lambda source: None,
    ) -> None:
        self._changed = changed
        self._conflicts_changed = conflicts_changed
        self._sources: dict[str, SourceRoutes] = {}
        # The contribution of each source to each host.
        self._hosts: dict[HostKey, dict[_AgeKey, HostPart]] = {}
        # The keys of `_hosts`, by host name.
        self._keys_by_name: dict[str, dict[HostKey, None]] = {}
        # The host names in `_keys_by_name`, by their `parent_wildcard()`.
        self._names_by_wildcard: dict[str, set[str]] = {}
        # Each source's definition of each front, by the front's name.
        self._fronts: dict[str, dict[_AgeKey, routes.Front]] = {}
        # The cluster's settings, which are sent as a part of each front.
        self._proxy_options = routes.ProxyOptions()
        # The latest version of each certificate, by name.
        self._certificates: dict[str, routes.Certificate] = {}
        # How many sources refer to each certificate.
        self._certificate_references: Counter[str] = Counter()
        # The conflicts of each source, by host, and the reverse index: the sources with conflicts at a host.
        self._conflicts: dict[str, dict[HostKey, list[RouteConflict]]] = {}
        self._losing_sources: dict[HostKey, list[str]] = {}
        # By host name: how many sources use each of its paths for signing in.
        self._sign_in_paths: dict[str, Counter[str]] = {}
        self.seniority = Seniority()
        # The contributions to each changed host as they were when it was last merged.
        self._merged_parts: dict[HostKey, dict[_AgeKey, HostPart]] = {}
        # The entries that `take_changes()` has yet to return. These dictionaries serve as ordered sets.
        self._new_certificates: dict[str, None] = {}
        self._changed_fronts: dict[str, None] = {}
        self._changed_hosts: dict[HostKey, None] = {}
        self._unused_certificates: dict[str, None] = {}

    def sources(self, kind: str) -> list[str]:
        """Returns the sources of a kind. A restarted controller uses it to remove deleted sources."""
        return [source for source in self._sources if source.startswith(f"{kind}/")]

    def all_routes(self) -> list[SourceRoutes]:
        """Returns the routes of all sources, sorted by NAMESPACE/NAME."""
        return sorted(self._sources.values(), key=lambda each: _age_key(each)[1:])

    def routes_of(self, source: str) -> SourceRoutes | None:
        return self._sources.get(source)

    def front(self, name: str) -> routes.Front | None:
        """Returns the definition of a front that is in effect, or None."""
        definitions = self._fronts.get(name)
        return definitions[min(definitions)] if definitions else None

    def fronts(self) -> list[routes.Front]:
        """Returns the definition in effect of every front."""
        return [definitions[min(definitions)] for definitions in self._fronts.values() if definitions]

    def sources_of(self, hostname: str) -> list[tuple[str, int, str]]:
        """Returns (front, creation time, source) for each source with exactly this host name.

        Hosts at a front that no source defines are left out.
        """
        keys = (key for key in self._keys_by_name.get(hostname, ()) if key.front in self._fronts)
        return [(key.front, created, source) for key in keys for created, _, source in self._hosts[key]]

    def hosts_below(self, wildcard: str) -> Set[str]:
        """Returns the host names in the table for which a certificate for this wildcard is valid."""
        return self._names_by_wildcard.get(wildcard, frozenset())

    def conflicts_of(self, source: str) -> list[RouteConflict]:
        """Returns the conflicts that a source has lost, as of the last `take_changes()`."""
        return [conflict for conflicts in self._conflicts.get(source, {}).values() for conflict in conflicts]

    def set_proxy_options(self, options: routes.ProxyOptions) -> None:
        """Replaces the settings of all fronts."""
        if options != self._proxy_options:
            self._proxy_options = options
            self._changed_fronts.update(dict.fromkeys(self._fronts))
            if self.has_changes:
                self._changed()

    def merge_again(self, keys: Iterable[HostKey]) -> None:
        """Marks hosts as changed after a change of `seniority`, and drops the lists of deleted hosts."""
        for key in keys:
            if key in self._hosts:
                self._mark_changed(key)
            else:
                self.seniority.record(key, ())
        if self.has_changes:
            self._changed()

    def start_recording_seniority(self) -> None:
        """Lets the order of later changes count. Call it once the table has all existing routes."""
        self.seniority.is_recording = True
        # The routes that are already there get their order from the stored lists, or else from their age.
        self._merged_parts.clear()
        shared = [key for key, parts in self._hosts.items() if self._needs_arbitration(key, _by_age(parts))]
        self.merge_again([*self.seniority.lists, *shared])

    def _needs_arbitration(self, key: HostKey, parts: Parts) -> bool:
        return bool(parts) and needs_arbitration(parts, self._sign_in_paths.get(key.name, ()))

    def _mark_changed(self, key: HostKey) -> None:
        """Marks a host as changed. Call it before changing the host's contributions."""
        self._changed_hosts[key] = None
        if self.seniority.is_recording and key not in self._merged_parts:
            self._merged_parts[key] = dict(self._hosts[key])

    def put(self, source_routes: SourceRoutes) -> None:
        """Adds or replaces the routes of a source. Putting the same routes again changes nothing."""
        self._replace(self._sources.get(source_routes.source), source_routes)
        self._sources[source_routes.source] = source_routes

    def remove(self, source: str) -> None:
        """Removes the routes of a source, if it has any."""
        if (before := self._sources.pop(source, None)) is not None:
            self._replace(before, SourceRoutes(source, before.created))

    def _replace(self, before: SourceRoutes | None, after: SourceRoutes) -> None:
        """Updates the indexes for a changed source, and marks the affected entries as changed."""
        if before is None:
            before = SourceRoutes(after.source, after.created)
        old_age = _age_key(before)
        new_age = _age_key(after)
        for key in {**before.hosts, **after.hosts}:
            if old_age != new_age or before.hosts.get(key) != after.hosts.get(key):
                parts = self._hosts.setdefault(key, {})
                self._keys_by_name.setdefault(key.name, {})[key] = None
                self._names_by_wildcard.setdefault(parent_wildcard(key.name), set()).add(key.name)
                self._mark_changed(key)
                parts.pop(old_age, None)
                if key in after.hosts:
                    parts[new_age] = after.hosts[key]
        for url in sorted(before.sign_in_urls ^ after.sign_in_urls):
            self._count_sign_in_url(*url, change=1 if url in after.sign_in_urls else -1)
        if old_age != new_age or before.fronts != after.fronts:
            for front in before.fronts:
                self._fronts[front.name].pop(old_age, None)
                self._changed_fronts[front.name] = None
            for front in after.fronts:
                self._fronts.setdefault(front.name, {})[new_age] = front
                self._changed_fronts[front.name] = None
        for certificate in after.certificates:
            self._certificate_references[certificate.name] += 1
            if self._certificates.get(certificate.name) != certificate:
                self._certificates[certificate.name] = certificate
                self._new_certificates[certificate.name] = None
        for certificate in before.certificates:
            self._certificate_references[certificate.name] -= 1
            if not self._certificate_references[certificate.name]:
                self._unused_certificates[certificate.name] = None
        if self.has_changes:
            self._changed()

    def _count_sign_in_url(self, hostname: str, path: str, change: int) -> None:
        counts = self._sign_in_paths.setdefault(hostname, Counter())
        counts[path] += change
        if not counts[path]:
            del counts[path]
        if not counts:
            del self._sign_in_paths[hostname]
        for key in self._keys_by_name.get(hostname, ()):
            self._mark_changed(key)

    @property
    def has_changes(self) -> bool:
        """Whether `take_changes()` has something to return."""
        return bool(
            self._new_certificates or self._changed_fronts or self._changed_hosts or self._unused_certificates
        )

    def take_changes(self, work: int) -> list[EntryChange]:
        """Returns the next batch of changes, with roughly at most `work` entries and rules in total.

        A returned entry may be the same as before. A certificate is added before the entries that refer to
        it, and removed after them.
        """
        changes = []
        for name in tuple(self._new_certificates)[:work]:
            del self._new_certificates[name]
            entry = routes.Piece(certificate=self._certificates[name])
            changes.append(EntryChange(("certificate", name), entry.SerializeToString()))
        if self._new_certificates:
            return changes
        for name in self._changed_fronts:
            if (front := self.front(name)) is not None:
                entry = routes.Piece(front=front)
                if self._proxy_options.ByteSize():
                    entry.front.options.CopyFrom(self._proxy_options)
                changes.append(EntryChange(("front", name), entry.SerializeToString()))
            else:
                del self._fronts[name]
                changes.append(entry_removal(("front", name)))
        self._changed_fronts.clear()
        for key in tuple(self._changed_hosts)[:work]:
            if work > 0:
                del self._changed_hosts[key]
                work -= 1 + sum(len(part.rules) for part in self._hosts[key].values())
                changes.append(self._merge(key))
        if not self._changed_hosts:
            for name in self._unused_certificates:
                if not self._certificate_references[name]:
                    del self._certificate_references[name], self._certificates[name]
                    changes.append(entry_removal(("certificate", name)))
            self._unused_certificates.clear()
        return changes

    def _arbitrate(self, key: HostKey) -> Arbitration:
        """Returns a changed host's contributions in the order and the form in which they are merged."""
        parts = _by_age(self._hosts[key])
        before = self._merged_parts.pop(key, {})
        if not self._needs_arbitration(key, parts):
            return Arbitration(parts, {}, [])
        sign_in_paths = self._sign_in_paths.get(key.name, ())
        return arbitrate(key, parts, _by_age(before), sign_in_paths, self.seniority.lists.get(key, ()))

    def _merge(self, key: HostKey) -> EntryChange:
        """Merges a changed host, and updates its conflicts. A host without sources is removed."""
        parts = self._hosts[key]
        arbitration = self._arbitrate(key)
        self.seniority.record(key, arbitration.arrivals)
        entry, conflicts = merge_host_parts(key, arbitration.parts)
        for source, found in arbitration.conflicts.items():
            conflicts[source] = [*conflicts.get(source, ()), *found]
        for source in dict.fromkeys((*self._losing_sources.pop(key, ()), *conflicts)):
            by_host = self._conflicts.setdefault(source, {})
            before = by_host.pop(key, None)
            if source in conflicts:
                by_host[key] = conflicts[source]
            elif not by_host:
                del self._conflicts[source]
            if before != conflicts.get(source):
                self._conflicts_changed(source)
        if conflicts:
            self._losing_sources[key] = list(conflicts)
        if parts:
            return EntryChange(key, entry)
        del self._hosts[key], self._keys_by_name[key.name][key]
        if not self._keys_by_name[key.name]:
            del self._keys_by_name[key.name]
            wildcard = parent_wildcard(key.name)
            self._names_by_wildcard[wildcard].remove(key.name)
            if not self._names_by_wildcard[wildcard]:
                del self._names_by_wildcard[wildcard]
        return entry_removal(key)
