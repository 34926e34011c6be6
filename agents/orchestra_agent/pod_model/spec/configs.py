"""The agent's cache of the ConfigMaps and Secrets that its pods refer to.

The leader pushes these objects over the session, which begins with the full list for this node, followed by
changes.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.references import CONFIG_MAP, SECRET
from orchestra.pb import PARSE_ERRORS, core
from orchestra.pb import agent_v1_pb2 as wire

Config: TypeAlias = core.ConfigMap | core.Secret
# (kind, namespace, name), where the kind is CONFIG_MAP or SECRET.
ConfigKey: TypeAlias = tuple[str, str, str]
# Takes a kind and a name, and returns that object from the pod's namespace, or None if it does not exist.
# Raises: NotKnownYet.
ConfigLookup: TypeAlias = Callable[[str, str], Config | None]
# Maps the fields of the oneof in an update's `object` to kinds.
_KINDS: Final = {"config_map": CONFIG_MAP, "secret": SECRET}


class NotKnownYet(OrchestraError):
    """An object is not in the cache, but may exist, because no master has sent the full list yet."""


def no_configs(kind: str, name: str) -> Config | None:
    """A ConfigLookup that finds nothing."""
    return None


class ConfigCache:
    """The cached objects. The agent saves them to disk with `dump`, so that pods can start without a master.

    The cache needs no size limit: it has only objects that the node's pods refer to, of at most 1 MiB each.
    """

    def __init__(self) -> None:
        # Whether a master has ever sent the full list. If so, an object that is missing here does not exist.
        self.complete = False
        self._objects: dict[ConfigKey, Config] = {}
        # The keys received so far in a session's initial list, or None if no list is arriving.
        self._listed: set[ConfigKey] | None = None
        self._listeners: list[Callable[[ConfigKey | None], None]] = []

    def lookup(self, namespace: str) -> ConfigLookup:
        """Returns a function that looks up ConfigMaps and Secrets in one namespace."""

        def find(kind: str, name: str) -> Config | None:
            config = self._objects.get((kind, namespace, name))
            if config is None and not self.complete:
                raise NotKnownYet(f'{kind} "{name}" is not known yet: no master has been reached')
            return config

        return find

    def subscribe(self, listener: Callable[[ConfigKey | None], None]) -> Callable[[], None]:
        """Calls `listener` with the key of each changed object, and with None once the cache is complete.

        Returns a function that unsubscribes the listener.
        """
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener) if listener in self._listeners else None

    def start_list(self) -> None:
        """Begins to collect the initial list of a new session."""
        self._listed = set()

    def end_list(self) -> None:
        """Ends the initial list, and removes all cached objects that were not in it."""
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

    def handle(self, update: wire.Order) -> bool:
        """Applies an update of a ConfigMap or a Secret. Returns False if it is about another kind."""
        kind = _KINDS.get(update.object.WhichOneof("object") or "")
        if kind is None:
            return False
        config: Config = update.object.config_map if kind == CONFIG_MAP else update.object.secret
        key = (kind, config.metadata.namespace, config.metadata.name)
        old = self._objects.get(key)
        if update.removed:
            # The cache may already hold a newer object with the same name, which must stay.
            if old is not None and old.metadata.uid == config.metadata.uid:
                del self._objects[key]
                self._notify(key)
            return True
        if self._listed is not None:
            self._listed.add(key)
        copy = _trimmed_copy(config)
        if copy != old:
            self._objects[key] = copy
            self._notify(key)
        return True

    def _notify(self, key: ConfigKey | None) -> None:
        for listener in tuple(self._listeners):
            listener(key)

    def dump(self) -> bytes:
        """Serializes all objects for `load`. The result contains Secrets in plain text."""
        # `synced` says that the batch completes the full list.
        updates = wire.Orders(synced=self.complete)
        for config in self._objects.values():
            envelope = updates.orders.add().object
            if isinstance(config, core.Secret):
                envelope.secret.CopyFrom(config)
            else:
                envelope.config_map.CopyFrom(config)
        return updates.SerializeToString()

    def load(self, dumped: bytes) -> None:
        """Adds the objects that `dump` has serialized. Raises: ValueError."""
        try:
            updates = wire.Orders.FromString(dumped)
        except PARSE_ERRORS as error:
            raise ValueError(f"the stored ConfigMaps and Secrets cannot be read: {error}") from error
        for update in updates.orders:
            self.handle(update)
        if updates.synced and not self.complete:
            self.complete = True
            self._notify(None)


def _trimmed_copy(config: Config) -> Config:
    """Copies the fields that pods use.

    `config` itself is not cached, because a protobuf sub-message keeps the whole message from which it was
    parsed in memory, here a batch of updates.
    """
    copy: Config
    if isinstance(config, core.Secret):
        copy = core.Secret(data=config.data)
    else:
        copy = core.ConfigMap(data=config.data, binaryData=config.binaryData)
    for field in ("namespace", "name", "uid"):
        setattr(copy.metadata, field, getattr(config.metadata, field))
    return copy
