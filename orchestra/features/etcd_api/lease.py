"""etcd's Lease service."""

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from orchestra.aio.rpc.contract import EOF, Context
from orchestra.base.varint import varint
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.rules import right_to, right_to_overwrite
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes
from orchestra.store.mvcc.errors import LeaseNotFound

# The same minimum as in an etcd with the default election timeout.
TTL_SECONDS_MIN: Final = 2
# The protobuf tags of the fields ID and TTL in a LeaseKeepAliveResponse, which is encoded by hand for speed.
_ID_FIELD: Final = b"\x10"
_TTL_FIELD: Final = b"\x18"


class RandomBits(Protocol):
    """A random generator, for lease ids."""

    def getrandbits(self, bits: int, /) -> int: ...


def new_lease_id(rng: RandomBits) -> int:
    """Returns a random positive lease ID of 63 bits, as in etcd."""
    return rng.getrandbits(63) or 1


class LeaseService:
    """Implements the Lease service. Its methods raise the store's errors."""

    def __init__(self, backend: Backend, headers: HeaderFactory, rng: RandomBits) -> None:
        self._rng = rng
        self._backend = backend
        self._store = backend.store
        self._headers = headers

    async def grant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        ttl_seconds = max(request.TTL, TTL_SECONDS_MIN)
        lease = await self._store.lease_grant(ttl_seconds, request.ID or new_lease_id(self._rng))
        return pb.LeaseGrantResponse(header=self._headers.at_current_revision(), ID=lease, TTL=ttl_seconds)

    async def revoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        # Revoking deletes the lease's keys. For a key that holds a Kubernetes object, that bypasses admission
        # control, so `right_to_overwrite` requires cluster-admin.
        await self._authorize_keys(request.ID, partial(right_to_overwrite, "delete"))
        await self._store.lease_revoke(request.ID)
        return pb.LeaseRevokeResponse(header=self._headers.at_current_revision())

    async def _authorize_keys(self, lease: int, right_for: Callable[[bytes], Attributes]) -> None:
        """Raises Denied unless the caller has the permission `right_for(key)` for each key of the lease."""
        caller = CALLER.get()
        if not caller.user.is_superuser:
            await self._store.read_barrier()
            machine = self._store.machine
            keys = machine.lease_keys(lease) if lease in machine.leases else ()
            for attributes in set(map(right_for, keys)):
                await caller.require(attributes)

    async def keep_alive(self, _: object, context: Context) -> None:
        """Renews the lease of each request in the stream. A TTL of 0 means that the lease does not exist."""
        while True:
            request = await context.read()
            if request is EOF:
                return
            # As in etcd, the revision is read before the renewal, so a renewed lease existed at that
            # revision.
            header = self._headers.encoded(self._store.revision)
            lease = request.ID
            try:
                ttl = await self._store.lease_keep_alive(lease)
            except LeaseNotFound:
                ttl = 0
            await context.write(header + _ID_FIELD + varint(lease) + _TTL_FIELD + varint(ttl))

    async def time_to_live(self, request: pb.LeaseTimeToLiveRequest) -> pb.LeaseTimeToLiveResponse:
        """Returns a lease's remaining time. A TTL of -1 means that the lease does not exist."""
        try:
            remaining = await self._backend.lease_remaining(request.ID)
            # That answer comes from the Raft leader. This member may not have applied the lease's grant yet.
            await self._store.read_barrier()
        except LeaseNotFound:
            remaining = -1
        if request.keys and remaining >= 0:
            await self._authorize_keys(request.ID, partial(right_to, "get"))
        record = self._store.machine.leases.get(request.ID)
        response = pb.LeaseTimeToLiveResponse(
            header=self._headers.at_current_revision(), ID=request.ID, TTL=-1
        )
        if record is not None and remaining >= 0:
            response.TTL = remaining
            response.grantedTTL = record.ttl_seconds
            if request.keys:
                response.keys.extend(self._store.machine.lease_keys(request.ID))
        return response

    async def leases(self, request: pb.LeaseLeasesRequest) -> pb.LeaseLeasesResponse:
        """Lists the leases in ascending order of their IDs."""
        await self._store.read_barrier()
        response = pb.LeaseLeasesResponse(header=self._headers.at_current_revision())
        for lease in self._store.machine.lease_ids():
            response.leases.add(ID=lease)
        return response
