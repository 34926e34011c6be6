"""Puts and deletes of objects by callers who are no cluster-admin: they pass every check of the API."""

from google.protobuf.message import DecodeError

from orchestra.api.etcd.rules import right_to
from orchestra.base.errors import BadRequest, NotFound
from orchestra.objects.kinds import BY_PLURAL
from orchestra.security.access.calls import CALLER
from orchestra.security.access.encryption.encrypted_store import EncryptedStore, is_plaintext_object
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import EVERYTHING
from orchestra.store.mvcc.model import Put
from orchestra.store.objects import ObjectStore


class RegistryWrites:
    """Its methods take keys below /registry/, and raise ApiError. objects: the API's own, with its review."""

    def __init__(self, gate: Gate, objects: ObjectStore) -> None:
        self._gate = gate
        self._objects = objects

    async def are_checked(self) -> bool:
        """False for a cluster-admin, who may write any bytes, to repair what the API cannot read."""
        return not await self._gate.allows(CALLER.get().user, EVERYTHING)

    async def encrypt_put(self, put: Put) -> Put:
        """A cluster-admin's put, with a Secret in it encrypted."""
        return (
            await EncryptedStore(self._objects.store, self._gate.keys).encrypt_put(put)
            if is_plaintext_object(put.value)
            else put
        )

    async def put(self, put: Put) -> int:
        """Creates or replaces the object; returns its revision."""
        asked = right_to("update", put.key)
        kind = BY_PLURAL[asked.resource]
        if put.lease or put.ignore_value or put.prev_kv:
            raise BadRequest("an object is put without a lease, ignore_value and prev_kv")
        obj = kind.new()
        try:
            obj.ParseFromString(put.value)
        except DecodeError:
            raise BadRequest(f"the value is no {kind.kind} in protobuf: use `orchestra apply`") from None
        if not asked.name or (obj.metadata.namespace, obj.metadata.name) != (asked.namespace, asked.name):
            raise BadRequest(f"the {kind.kind} has another namespace or name than its key")
        try:
            written = await self._objects.update(obj)
        except NotFound:
            written = await self._objects.create(obj)
        return int(written.metadata.resourceVersion)

    async def delete(self, key: bytes) -> bool:
        """Whether the object is gone: finalizers and grace periods keep it."""
        asked = right_to("delete", key)
        try:
            return (await self._objects.delete(BY_PLURAL[asked.resource], asked.namespace, asked.name))[1]
        except NotFound:
            return False
