"""The informers of a process, which all its readers share."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from orchestra.aio.supervisor import ActorStatus, Supervisor
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.trimmed_objects import outline_of
from orchestra.store.change_detection import ALL_PARTS
from orchestra.store.informer.informer import Handler, Informer, Report, log_unreadable
from orchestra.store.objects import ObjectStore


class Informers:
    """The shared informers of the process: one for each kind in use. That of a removed kind ends.

    They hold only the metadata of custom objects, and definitions without their schemas.
    """

    def __init__(self, objects: ObjectStore, unreadable: Report = log_unreadable) -> None:
        self._objects = objects
        self._unreadable = unreadable
        self._informers: dict[Kind, Informer[Any]] = {}
        self._supervisor: Supervisor | None = None
        self._followers: list[Callable[[Kind], None]] = []
        # The names of the informers' tasks.
        self._tasks: dict[Kind, str] = {}

    def of(self, kind: Kind[ObjectT]) -> Informer[ObjectT]:
        """The informer of a kind, created at first use. It runs while run() does."""
        informer = self._informers.get(kind)
        if informer is None:
            informer = self._informers[kind] = Informer(
                self._objects, kind, self._unreadable, outline_of(kind)
            )
            self._start(informer)
        return informer

    def find(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns a cached object, or None if there is none."""
        return self.of(kind).get(namespace, name)

    def of_all(
        self, wanted: Callable[[Kind], bool], handler: Handler, parts: int = ALL_PARTS
    ) -> Mapping[Kind, Informer]:
        """The informers of every stored kind that is `wanted`, in a mapping that follows the registry.

        `handler` is subscribed to each of them.
        """
        caches: dict[Kind, Informer] = {}

        def update(kind: Kind) -> None:
            if kind not in self._objects.kinds:
                caches.pop(kind, None)
            elif wanted(kind) and caches.get(kind) is not (cache := self.of(kind)):
                caches[kind] = cache
                cache.subscribe(handler, parts=parts)

        self.follow_kinds(update)
        for kind in self._objects.kinds.stored():
            update(kind)
        return caches

    def follow_kinds(self, changed: Callable[[Kind], None]) -> None:
        """Calls `changed` with each kind that the registry adds, replaces or removes, while run() does."""
        self._followers.append(changed)

    def _kind_changed(self, kind: Kind) -> None:
        if kind not in self._objects.kinds:
            self._informers.pop(kind, None)
            name = self._tasks.pop(kind, None)
            if name is not None and self._supervisor is not None:
                self._supervisor.cancel(name)
        for changed in self._followers:
            changed(kind)

    def _start(self, informer: Informer) -> None:
        if self._supervisor is not None:
            kind = informer.kind
            # An added kind can come back before its last informer has ended.
            name = kind.plural if kind.is_built_in else f"{kind.resource}/{self._objects.kinds.version}"
            self._tasks[kind] = f"informer/{name}"
            self._supervisor.start(self._tasks[kind], informer.run)

    async def run(self) -> None:
        """Runs every informer until cancelled; one that crashes is restarted without the others."""
        for kind in dict.fromkeys((*self._informers, *self._objects.kinds.stored())):
            if not kind.is_built_in:
                self._kind_changed(kind)
        async with Supervisor("informers", rng=self._objects.rng) as supervisor:
            self._supervisor = supervisor
            unfollow = self._objects.kinds.follow(self._kind_changed)
            try:
                for informer in list(self._informers.values()):
                    self._start(informer)
                await supervisor.wait_for_failure()
            finally:
                unfollow()
                self._supervisor = None

    def __iter__(self) -> Iterator[Informer]:
        return iter(tuple(self._informers.values()))

    def status(self) -> list[ActorStatus]:
        """The state of the informers' tasks."""
        return self._supervisor.status() if self._supervisor is not None else []

    async def wait_synced(self) -> None:
        """Returns once every informer created so far is synced."""
        for informer in list(self._informers.values()):
            await informer.synced.wait()
