"""Caches Traefik's Middlewares, TLSOptions and ServersTransports for the translation of Ingresses.

It has an informer only for a kind whose CustomResourceDefinition is installed. While informers restart
because a definition has changed, it keeps the objects that they have last seen, so that no Ingress is refused
meanwhile.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial

from orchestra.apiserver import ObjectStore
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.framework.custom_caches import run_with_caches
from orchestra.features.ingress.model.annotations.traefik.names import API_GROUPS, KINDS, identifiers_of
from orchestra.informers import Informer, latest
from orchestra.pb import custom


class TraefikObjects:
    """The objects of both API groups. An "identifier" is the text by which an annotation names objects."""

    def __init__(self) -> None:
        # Called with a kind and an identifier whose objects have changed. The identifier "" means that the
        # kind has been installed or removed.
        self.on_change: Callable[[str, str], None] = lambda kind, identifier: None
        # By kind and identifier, and then by API group, namespace and name. An inner dictionary is replaced
        # and never changed, so that a thread may read it.
        self._objects: dict[tuple[str, str], Mapping[tuple[str, Key], custom.CustomObject]] = {}
        # The installed kinds of each API group.
        self._installed: dict[str, frozenset[str]] = dict.fromkeys(API_GROUPS, frozenset())
        self._synced = {group: asyncio.Event() for group in API_GROUPS}

    def get(self, kind: str, identifier: str) -> list[custom.CustomObject] | None:
        """Returns the objects with an identifier, or None if the kind is not installed."""
        if all(kind not in kinds for kinds in self._installed.values()):
            return None
        found = self._objects.get((kind, identifier), {})
        by_name = {
            key: obj for group in API_GROUPS[::-1] for (its, key), obj in found.items() if its == group
        }
        return [by_name[key] for key in sorted(by_name)]

    async def run(self, objects: ObjectStore, group: str) -> None:
        """Follows the objects of one API group until it is cancelled."""
        await run_with_caches(objects, KINDS, "traefik", partial(self._follow, group), group=group)

    async def wait_synced(self) -> None:
        """Waits until all objects that existed at the start have been read."""
        for synced in self._synced.values():
            await synced.wait()

    async def _follow(self, group: str, caches: Mapping[str, Informer[custom.CustomObject]]) -> None:
        for cache in caches.values():
            await cache.synced.wait()
        for (kind, _), found in list(self._objects.items()):
            for (its_group, key), obj in found.items():
                if its_group == group and (kind not in caches or caches[kind].get(*key) is None):
                    self._object_changed(group, kind, obj, None)
        changed_kinds = self._installed[group].symmetric_difference(caches)
        self._installed[group] = frozenset(caches)
        for kind in sorted(changed_kinds):
            self.on_change(kind, "")
        with ExitStack() as subscriptions:
            for kind, cache in caches.items():
                # This also calls the handler for each cached object.
                subscriptions.callback(cache.subscribe(partial(self._object_changed, group, kind)))
            self._synced[group].set()
            await asyncio.Event().wait()

    def _object_changed(
        self, group: str, kind: str, old: custom.CustomObject | None, new: custom.CustomObject | None
    ) -> None:
        key = key_of(latest(old, new))
        for identifier in identifiers_of(kind, *key):
            found = dict(self._objects.get((kind, identifier), {}))
            if found.pop((group, key), None) == new:
                continue
            if new is not None:
                found[group, key] = new
            if found:
                self._objects[kind, identifier] = found
            else:
                del self._objects[kind, identifier]
            self.on_change(kind, identifier)
