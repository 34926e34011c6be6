"""Tracks the pods that wait for their turn to start, also before their controller exists."""

import asyncio

from orchestra.informers import Informer
from orchestra.informers.change_detection import METADATA, SPEC
from orchestra.objects.pods.start_order import waits_for_start_order
from orchestra.pb import core


class GatedPods:
    def __init__(self, pods: Informer[core.Pod]) -> None:
        # Their names, by namespace. No set is empty.
        self.names: dict[str, set[str]] = {}
        self.first_seen = asyncio.Event()
        pods.subscribe(self._pod_changed, parts=METADATA | SPEC)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if new is not None and waits_for_start_order(new):
            self.names.setdefault(new.metadata.namespace, set()).add(new.metadata.name)
            self.first_seen.set()
        elif self.names and old is not None and old.metadata.namespace in self.names:
            names = self.names[old.metadata.namespace]
            names.discard(old.metadata.name)
            if not names:
                del self.names[old.metadata.namespace]
