"""Finds the objects that an Ingress's annotations name, and remembers them as the Ingress's dependencies."""

from collections.abc import Iterator, Sequence

from orchestra.features.ingress.control.ingresses.traefik_objects import TraefikObjects
from orchestra.informers import Informers
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.pb import custom

# (the kind's singular name, namespace, name). For Traefik's objects it is (the kind, "", an identifier), and
# with the identifier "" it stands for the kind's definition.
Dependency = tuple[str, str, str]


class RecordingLookup:
    """Serves one translation, which may use it from a thread. It reads from informers that already exist."""

    def __init__(self, informers: Informers, traefik: TraefikObjects) -> None:
        self._informers = informers
        self._traefik = traefik
        # The result of each look-up, by kind, namespace and name.
        self._results: dict[tuple[Kind, str, str], object] = {}
        self._traefik_results: dict[tuple[str, str], object] = {}

    def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        found = self._informers.find(kind, namespace, name)
        self._results.setdefault((kind, namespace, name), found)
        return found

    def get_traefik(self, kind: str, identifier: str) -> Sequence[custom.CustomObject] | None:
        """Returns Traefik's objects with an identifier, or None if their kind is not installed."""
        found = self._traefik.get(kind, identifier)
        self._traefik_results.setdefault((kind, identifier), found)
        return found

    def dependencies(self) -> Iterator[Dependency]:
        """Yields each object that was asked for, whether it exists or not."""
        yield from ((kind.singular, namespace, name) for kind, namespace, name in self._results)
        for kind, identifier in self._traefik_results:
            yield kind, "", identifier
            yield kind, "", ""

    def is_outdated(self) -> bool:
        """Whether one of these objects has changed since it was asked for."""
        if any(self._traefik.get(*key) != found for key, found in self._traefik_results.items()):
            return True
        return any(self._informers.find(*key) != found for key, found in self._results.items())
