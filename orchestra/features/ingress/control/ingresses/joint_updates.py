"""Makes the new routes of Ingresses that depend on each other take effect together.

If an Ingress gets an alias, the other Ingresses of its host have to be translated again. Until then, the
alias would have that Ingress's open paths without the protected paths of the others. So a namespace's results
are held back while one of its Ingresses is outdated in this way.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from orchestra.control.controllers.framework.contract import Key


@dataclass(slots=True)
class _Batch:
    """The state of one namespace whose results are held back."""

    # The Ingresses that have to be reconciled again, and those among them whose reconcile has started. An
    # Ingress is in both sets if it has become outdated again during that reconcile.
    outdated: set[Key] = field(default_factory=set)
    running: set[Key] = field(default_factory=set)
    # For each Ingress, the function that makes its latest result take effect.
    updates: dict[Key, Callable[[], None]] = field(default_factory=dict)


class JointUpdates:
    """The held-back results of all namespaces."""

    def __init__(self) -> None:
        self._batches: dict[str, _Batch] = {}

    def wait_for(self, keys: Iterable[Key]) -> None:
        """Holds back the results of these Ingresses' namespace until each has been reconciled again."""
        for key in keys:
            self._batches.setdefault(key[0], _Batch()).outdated.add(key)

    def reconcile_started(self, key: Key) -> None:
        """Call it before the Ingress's dependencies are read."""
        batch = self._batches.get(key[0])
        if batch is not None and key in batch.outdated:
            batch.outdated.remove(key)
            batch.running.add(key)

    def apply(self, key: Key, update: Callable[[], None]) -> None:
        """Calls `update` at once, or later together with the other updates of the Ingress's namespace."""
        batch = self._batches.get(key[0])
        if batch is None:
            update()
        else:
            batch.updates[key] = update

    def reconcile_finished(self, key: Key) -> None:
        """Applies the namespace's updates if this was the last reconcile that they waited for."""
        batch = self._batches.get(key[0])
        if batch is None:
            return
        batch.running.discard(key)
        if not batch.outdated and not batch.running:
            del self._batches[key[0]]
            for update in batch.updates.values():
                update()
