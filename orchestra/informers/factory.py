"""Creates and runs the informers that all parts of a process share, like client-go's SharedInformerFactory.

The set of kinds is not fixed: CustomResourceDefinitions add kinds to the kind registry and remove them again.
The factory follows that registry, and stops the informer of a kind that is removed. A kind that is served in
several API versions has one informer, that of its stored kind.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from orchestra.aio.supervisor import ActorStatus, Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.informers.change_detection import ALL_PARTS
from orchestra.informers.informer import Handler, Informer, UnreadableHandler, log_unreadable
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.trimmed_objects import outline_of


class Informers:
    """The shared informers of the process: one for each kind in use.

    To save memory, some objects are trimmed before they are cached (see `outline_of`). `on_unreadable` is
    called for each stored object that cannot be decoded.
    """

    def __init__(self, objects: ObjectStore, on_unreadable: UnreadableHandler = log_unreadable) -> None:
        self._objects = objects
        self._on_unreadable = on_unreadable
        self._informers: dict[Kind, Informer[Any]] = {}
        # Set only while `run` is running.
        self._supervisor: Supervisor | None = None
        self._kind_listeners: list[Callable[[Kind], None]] = []
        # The names of the informers' tasks in the supervisor.
        self._task_names: dict[Kind, str] = {}

    def of(self, kind: Kind[ObjectT]) -> Informer[ObjectT]:
        """Returns the informer of a kind, and creates it at first use. It is active while `run` runs."""
        informer = self._informers.get(kind)
        if informer is None:
            informer = self._informers[kind] = Informer(
                self._objects, kind, self._on_unreadable, outline_of(kind)
            )
            self._start(informer)
        return informer

    def find(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns a cached object, or None if there is none."""
        return self.of(kind).get(namespace, name)

    def subscribe_all(
        self, is_wanted: Callable[[Kind], bool], handler: Handler, parts: int = ALL_PARTS
    ) -> Mapping[Kind, Informer]:
        """Subscribes a handler to every stored kind, present or future, for which `is_wanted` returns True.

        Returns the informers of those kinds, in a mapping that changes as kinds are added and removed.
        `parts` is a bit mask of the parts of an object (metadata, spec, status) whose changes matter.
        """
        informers: dict[Kind, Informer] = {}

        def update(kind: Kind) -> None:
            if kind not in self._objects.kinds:
                informers.pop(kind, None)
            elif is_wanted(kind):
                informer = self.of(kind)
                if informers.get(kind) is not informer:
                    informers[kind] = informer
                    informer.subscribe(handler, parts=parts)

        self.follow_kinds(update)
        for kind in self._objects.kinds.stored():
            update(kind)
        return informers

    def follow_kinds(self, listener: Callable[[Kind], None]) -> None:
        """Calls `listener` with each kind that the registry adds, replaces or removes while `run` runs."""
        self._kind_listeners.append(listener)

    def _kind_changed(self, kind: Kind) -> None:
        if kind not in self._objects.kinds:
            self._informers.pop(kind, None)
            name = self._task_names.pop(kind, None)
            if name is not None and self._supervisor is not None:
                self._supervisor.cancel(name)
        for listener in self._kind_listeners:
            listener(kind)

    def _start(self, informer: Informer) -> None:
        if self._supervisor is not None:
            kind = informer.kind
            # A custom kind can be removed and added again before its old informer's task has ended. The
            # registry's version, which increases with each change, keeps the names of the two tasks distinct.
            name = kind.plural if kind.is_built_in else f"{kind.resource}/{self._objects.kinds.version}"
            self._task_names[kind] = f"informer/{name}"
            self._supervisor.start(self._task_names[kind], informer.run)

    async def run(self) -> None:
        """Runs every informer until cancelled; one that crashes is restarted without the others."""
        # Catch up with the custom kinds that were added or removed before this call.
        for kind in dict.fromkeys((*self._informers, *self._objects.kinds.stored())):
            if not kind.is_built_in:
                self._kind_changed(kind)
        async with Supervisor("informers", rng=self._objects.rng) as supervisor:
            self._supervisor = supervisor
            unsubscribe = self._objects.kinds.follow(self._kind_changed)
            try:
                for informer in list(self._informers.values()):
                    self._start(informer)
                # This waits until it is cancelled: only a task started with restart=False would end the wait.
                await supervisor.wait_for_failure()
            finally:
                unsubscribe()
                self._supervisor = None

    def __iter__(self) -> Iterator[Informer]:
        return iter(tuple(self._informers.values()))

    def status(self) -> list[ActorStatus]:
        return self._supervisor.status() if self._supervisor is not None else []

    async def wait_synced(self) -> None:
        """Returns once every informer created so far is synced."""
        for informer in list(self._informers.values()):
            await informer.synced.wait()
