"""A fast path for controllers that create many pods from one template, such as the ReplicaSet controller.

The first pod goes through the whole write chain: defaulting, admission and validation. It then becomes the
prototype. Further pods with the same creationTimestamp (which has whole seconds) are byte-level copies of it.
Each copy gets its own name, its own uid, and its own name for the ServiceAccount token volume.

A copy goes only through the commit. It is charged to the ResourceQuotas. Its commit fails if an object that
admission read for the prototype, such as the Namespace or the ServiceAccount, has changed since. The pod then
goes through the whole chain. So does every pod that a webhook or an admission policy matches.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.reservations import NO_RESERVATIONS
from orchestra.apiserver.writes.commit import Committer, WriteConflict, Written
from orchestra.apiserver.writes.operations import CreateWrite
from orchestra.apiserver.writes.retrier import Retrier
from orchestra.base.clock import Clock
from orchestra.base.fast_frozen import fast_frozen
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD, ApiObject
from orchestra.objects.pods import token_volume
from orchestra.pb import core
from orchestra.store.mvcc.model import Compare, KeyValue


@fast_frozen
class _Prototype:
    """An admitted pod as protobuf bytes, and the random strings in those bytes that each copy replaces."""

    data: bytes
    name: bytes
    uid: bytes
    # The name of the token volume. Empty if admission has not added one.
    volume: bytes
    # The pod's creationTimestamp. The prototype is valid only during this second.
    seconds: int
    # For each store key that admission has read: the checks that it is unchanged. The transaction of each
    # copy includes them.
    preconditions: dict[bytes, Sequence[Compare]]


@dataclass(slots=True)
class _FullCreate(CreateWrite[core.Pod]):
    """A create that goes through the whole chain, and calls `on_admitted` just before its commit."""

    on_admitted: Callable[[CreateWrite[core.Pod]], None] = lambda request: None

    def commit(self, committer: Committer, kv: KeyValue | None) -> Awaitable[Written | WriteConflict]:
        """Stores the admitted pod. `kv` is always None here, because a create replaces no stored entry."""
        self.on_admitted(self)
        return committer.commit(self, kv)


class PodSeries:
    """Creates the pods that a controller needs from one template in one reconciliation."""

    def __init__(
        self,
        template: core.Pod,
        owner: ApiObject | None,
        retrier: Retrier,
        clock: Clock,
        new_uid: Callable[[], str],
        suffix: Callable[[], str],
    ) -> None:
        self._template = template
        self._write_options = WriteOptions(made_from=owner)
        self._retrier = retrier
        self._clock = clock
        self._new_uid = new_uid
        self._suffix = suffix
        self._prototype: _Prototype | None = None

    async def create(self) -> core.Pod:
        """Creates one more pod, as ObjectStore.create() would. Calls may overlap. Raises: ApiError."""
        is_first_try = True

        async def request() -> "CreateWrite[core.Pod]":
            nonlocal is_first_try
            prototype = self._prototype if is_first_try else None
            is_first_try = False
            uid = self._new_uid()
            suffix = self._suffix()
            if prototype is not None and prototype.seconds == self._clock.wall_ns() // NS_PER_SECOND:
                return self._copy(prototype, uid, suffix)
            self._prototype = None
            return _FullCreate(
                POD,
                copy_of(self._template),
                write_options=self._write_options,
                uid=uid,
                name_suffix=suffix,
                on_admitted=self._save_prototype,
            )

        return await self._retrier.create(request)

    def _copy(self, prototype: _Prototype, uid: str, suffix: str) -> CreateWrite[core.Pod]:
        # Each new string is as long as the one that it replaces, so the protobuf encoding stays valid.
        data = prototype.data.replace(prototype.name, prototype.name[: -len(suffix)] + suffix.encode())
        data = data.replace(prototype.uid, uid.encode())
        if prototype.volume:
            data = data.replace(prototype.volume, (token_volume.PREFIX + self._suffix()).encode())
        return CreateWrite(
            POD, core.Pod.FromString(data), preconditions=prototype.preconditions, is_preadmitted=True
        )

    def _save_prototype(self, request: CreateWrite[core.Pod]) -> None:
        """Makes an admitted pod the prototype, unless its copies could differ from fully admitted pods."""
        # Webhooks and admission policies must see each pod, and reservations belong to only this one. A copy
        # needs a generated name, so the template must not have a fixed one.
        if (
            request.skips_reviewers
            or request.reservations is not NO_RESERVATIONS
            or self._template.metadata.name
        ):
            return
        metadata = request.obj.metadata
        data = request.obj.SerializeToString()
        name = metadata.name.encode()
        volume = b""
        if token_volume.find_token_volume(self._template.spec) is None:
            added = token_volume.find_token_volume(request.obj.spec)
            volume = b"" if added is None else added.name.encode()
        # Replacing bytes is only safe if no other text in the pod contains its name or the volume's name.
        if data.count(name) == 1 and not (volume and volume in self._template.SerializeToString() + name):
            seconds = metadata.creationTimestamp.seconds
            self._prototype = _Prototype(
                data, name, metadata.uid.encode(), volume, seconds, request.preconditions
            )
