"""A cache of the ConfigMaps and Secrets that this node's pods refer to."""

from collections.abc import Callable
from typing import Final, TypeAlias

from google.protobuf.message import DecodeError

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.references import CONFIG_MAP, SECRET
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core

Config: TypeAlias = core.ConfigMap | core.Secret
# (kind, namespace, name): the kind as orchestra.objects.pods.references names it.
Key: TypeAlias = tuple[str, str, str]
# (kind, name) -> the object in the pod's namespace, None if it does not exist. Raises: NotKnownYet.
Lookup: TypeAlias = Callable[[str, str], Config | None]
_KINDS: Final = {"config_map": CONFIG_MAP, "secret": SECRET}


class NotKnownYet(OrchestraError):
    """No master has listed the objects yet, so that a missing one may exist."""


def no_configs(kind: str, name: str) -> Config | None:
    """A Lookup that finds nothing."""
    return None


class Configs:
    """The cache. `dump` and `load` store it on disk, so that pods start without a master.

    complete: a master has listed all objects, so that a missing one does not exist.
    Bound: what the node's pods refer to, 1 MiB each.
    """

    def __init__(self) -> None:
        self.complete = False
        self._objects: dict[Key, Config] = {}
        # The keys of a session's initial list, while that arrives.
        self._listed: set[Key] | None = None
        self._listeners: list[Callable[[Key | None], None]] = []

    def lookup(self, namespace: str) -> Lookup:
        """A Lookup for pods of a namespace."""

        def look(kind: str, name: str) -> Config | None:
            found = self._objects.get((kind, namespace, name))
            if found is None and not self.complete:
                raise NotKnownYet(f'{kind} "{name}" is not known yet: no master has been reached')
            return found

        return look

    def subscribe(self, listener: Callable[[Key | None], None]) -> Callable[[], None]:
        """Calls `listener` with each changed key, and None once complete. Returns the way to unsubscribe."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener) if listener in self._listeners else None

    def start_list(self) -> None:
        """Expects the initial list of a new session."""
        self._listed = set()

    def end_list(self) -> None:
        """Removes all objects that the initial list did not have."""
        if self._listed is None:
            return
        listed, self._listed = self._listed, None
        gone = [key for key in self._objects if key not in listed]
        for key in gone:
            del self._objects[key]
        if not self.complete:
            self.complete = True
            self._notify(None)
        for key in gone:
            self._notify(key)

    def handle(self, order: wire.Order) -> bool:
        """Handles an order about a ConfigMap or Secret. Returns False for others."""
        kind = _KINDS.get(order.object.WhichOneof("object") or "")
        if kind is None:
            return False
        found: Config = order.object.config_map if kind == CONFIG_MAP else order.object.secret
        key = (kind, found.metadata.namespace, found.metadata.name)
        old = self._objects.get(key)
        if order.removed:
            # A new object may have the same name already.
            if old is not None and old.metadata.uid == found.metadata.uid:
                del self._objects[key]
                self._notify(key)
            return True
        if self._listed is not None:
            self._listed.add(key)
        copy = _trimmed(found)
        if copy != old:
            self._objects[key] = copy
            self._notify(key)
        return True

    def _notify(self, key: Key | None) -> None:
        for listener in tuple(self._listeners):
            listener(key)

    def dump(self) -> bytes:
        """All objects, for `load`. They include Secrets."""
        orders = wire.Orders(synced=self.complete)
        for found in self._objects.values():
            envelope = orders.orders.add().object
            if isinstance(found, core.Secret):
                envelope.secret.CopyFrom(found)
            else:
                envelope.config_map.CopyFrom(found)
        return orders.SerializeToString()

    def load(self, dumped: bytes) -> None:
        """Restores a dump. Raises: ValueError."""
        try:
            orders = wire.Orders.FromString(dumped)
        except DecodeError as error:
            raise ValueError(f"the stored ConfigMaps and Secrets cannot be read: {error}") from error
        for order in orders.orders:
            self.handle(order)
        if orders.synced and not self.complete:
            self.complete = True
            self._notify(None)


def _trimmed(found: Config) -> Config:
    """A copy of the fields that pods use. The original would keep the whole message in memory."""
    copy: Config
    if isinstance(found, core.Secret):
        copy = core.Secret(data=found.data)
    else:
        copy = core.ConfigMap(data=found.data, binaryData=found.binaryData)
    for field in ("namespace", "name", "uid"):
        setattr(copy.metadata, field, getattr(found.metadata, field))
    return copy
