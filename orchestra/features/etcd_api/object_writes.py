"""Handles puts and deletes of Kubernetes objects (the keys under /registry/) that arrive through etcd's API.

A cluster-admin writes directly to the store. For any other caller, the write becomes a create, update or
delete of the Kubernetes API, so that it passes validation and admission.
"""

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound
from orchestra.features.etcd_api.rules import right_to
from orchestra.objects.kinds import BY_PLURAL
from orchestra.pb import PARSE_ERRORS
from orchestra.security.access.calls import CALLER
from orchestra.security.access.encryption.encrypted_store import EncryptedStore, is_plaintext_object
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import EVERYTHING
from orchestra.store.mvcc.model import Put


class ObjectWrites:
    """Writes objects for callers of etcd's API. The methods take keys under /registry/, and raise
    ApiError.
    """

    def __init__(self, gate: Gate, objects: ObjectStore) -> None:
        self._gate = gate
        self._objects = objects

    async def needs_admission(self) -> bool:
        """Whether the caller's writes must go through the Kubernetes API.

        It is False for a cluster-admin, who may write any bytes, to repair objects that the API cannot read.
        """
        return not await CALLER.get().may(EVERYTHING)

    async def encrypt_put(self, put: Put) -> Put:
        """Returns a cluster-admin's put, with its value encrypted if the resource is encrypted at rest."""
        # A value that is already encrypted, or that is not an API object, is stored as it is.
        if not is_plaintext_object(put.value):
            return put
        return await EncryptedStore(self._objects.store, self._gate.keys).encrypt_put(put)

    async def put(self, put: Put) -> int:
        """Creates or replaces the object; returns its revision."""
        target = right_to("update", put.key)
        kind = BY_PLURAL[target.resource]
        if put.lease or put.ignore_value or put.prev_kv:
            raise BadRequest("a put of an object cannot use a lease, ignore_value or prev_kv")
        obj = kind.new()
        try:
            obj.ParseFromString(put.value)
        except PARSE_ERRORS:
            raise BadRequest(f"the value is not a {kind.kind} in protobuf: use `orchestra apply`") from None
        if not target.name or (obj.metadata.namespace, obj.metadata.name) != (target.namespace, target.name):
            raise BadRequest(f"the {kind.kind} has another namespace or name than its key")
        try:
            written = await self._objects.update(obj)
        except NotFound:
            written = await self._objects.create(obj)
        return int(written.metadata.resourceVersion)

    async def delete(self, key: bytes) -> bool:
        """Deletes the object. Returns whether this call has removed it from the store.

        It returns False if the object does not exist, or if finalizers or a grace period delay its removal.
        """
        target = right_to("delete", key)
        try:
            _, is_removed = await self._objects.delete(
                BY_PLURAL[target.resource], target.namespace, target.name
            )
        except NotFound:
            return False
        return is_removed
