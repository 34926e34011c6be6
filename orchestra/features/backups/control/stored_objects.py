"""Reads API objects from a backup's copy of the store, to restore single claims or a namespace.

It does no I/O.
"""

import json
from typing import TypeAlias

from google.protobuf.message import DecodeError

from orchestra.base.errors import OrchestraError
from orchestra.migrations.store.runner import migrate_object
from orchestra.objects.kinds import KINDS, REGISTRY, ApiObject, Kind, ObjectT
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import custom
from orchestra.pb.api_v1_custom_pb2 import ServedKind
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.security.access.encryption.encrypted_store import decrypt_value, key_number
from orchestra.store.kv.election import LEADER_KEY, is_rollback
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import KeyValue, Range
from orchestra.store.mvcc.store_format import FORMAT_KEY, LAST_RELEASE_FORMAT, format_of

# An object of a built-in kind, or a custom resource.
SavedObject: TypeAlias = ApiObject | ParsedObject


class StoredObjects:
    """A backup's objects in today's form. `keyring` decrypts the Secrets. Methods raise OrchestraError."""

    def __init__(self, store: KvStateMachine, keyring: Keyring) -> None:
        self._store = store
        self._keyring = keyring
        self._format = format_of(store, "the backup")
        stored_format = self._find(FORMAT_KEY)
        if stored_format is not None and is_rollback(self._find(LEADER_KEY), stored_format):
            self._format = min(self._format, LAST_RELEASE_FORMAT)

    def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns an object of a built-in kind, or None if the backup lacks it."""
        found = self._find(kind.key(namespace, name).encode())
        return None if found is None else self._current(kind, found)

    def of_kind(self, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Returns the objects of a built-in kind, in one namespace or in all."""
        prefix = f"{kind.prefix}{namespace}/" if namespace else kind.prefix
        return [self._current(kind, kv) for kv in self._below(prefix)]

    def in_namespace(self, namespace: str) -> list[tuple[Kind, SavedObject]]:
        """Returns all objects of a namespace, each with its kind."""
        found: list[tuple[Kind, SavedObject]] = [
            (kind, obj) for kind in KINDS if kind.namespaced for obj in self.of_kind(kind, namespace)
        ]
        for kv in self._below(REGISTRY):
            # The key of a custom resource is /registry/GROUP/PLURAL/NAMESPACE/NAME, and its group has a dot.
            parts = kv.key.decode(errors="replace").removeprefix(REGISTRY).split("/")
            if len(parts) == 4 and "." in parts[0] and parts[2] == namespace:
                stored = self._decode(custom.CustomObject, kv)
                kind = _custom_kind(stored, plural=parts[1])
                found.append((kind, ParsedObject(kind, stored.metadata, json.loads(stored.content or b"{}"))))
        return found

    def _below(self, prefix: str) -> list[KeyValue]:
        return list(self._store.range(Range(prefix.encode(), prefix_end(prefix.encode()))).kvs)

    def _current(self, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
        obj = self._decode(kind.message, kv)
        migrate_object(kind, obj, self._format, self._has_key)
        return obj

    def _has_key(self, key: str) -> bool:
        return self._find(key.encode()) is not None

    def _find(self, key: bytes) -> KeyValue | None:
        return next(iter(self._store.range(Range(key)).kvs), None)

    def _decode(self, message: type[ObjectT], kv: KeyValue) -> ObjectT:
        # An encrypted value names its encryption key by a number that starts at 1. It is 0 for plain text.
        number = key_number(kv.value)
        try:
            value = decrypt_value(kv, self._keyring.secret_keys[number - 1]) if number else kv.value
            return with_expanded_fields(message.FromString(value))
        except (IndexError, ValueError, DecodeError):
            cause = "does not decrypt: set --password-file or --key-file" if number else "is damaged"
            raise OrchestraError(f"{kv.key.decode(errors='replace')} in the backup {cause}") from None


def _custom_kind(stored: custom.CustomObject, plural: str) -> CustomKind:
    """Returns the kind of a stored custom resource, in the API version in which it is stored."""
    group, _, version = stored.apiVersion.partition("/")
    served = ServedKind(kind=stored.kind, plural=plural, api_version=stored.apiVersion, namespaced=True)
    served.resource = f"{plural}.{version}.{group}"
    return CustomKind(served)
