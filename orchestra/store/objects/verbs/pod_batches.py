"""Creates many pods of one template, and admits the template only once a second.

The first pod takes the whole chain. The others are copies of it as it was admitted, each with a name, a uid
and a name of the token's volume of its own. A copy takes only the chain's last step: it is charged to the
quotas, and its transaction checks all that admission has relied on. If that fails, it takes the whole chain.
So does every pod that a webhook or a policy wants to see.
"""

from collections.abc import Awaitable, Callable, Sequence

from orchestra.base.clock import Clock
from orchestra.base.records import dataclass, record
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD
from orchestra.objects.pods import token_volume
from orchestra.pb import core
from orchestra.store.mvcc.model import Compare, KeyValue
from orchestra.store.objects.reservations import NO_CLAIMS
from orchestra.store.objects.writes.chain import Retrier
from orchestra.store.objects.writes.commit import Committer, WriteConflict, Written
from orchestra.store.objects.writes.operations import Create


@record
class _Prototype:
    """An admitted pod, encoded, with the random texts in it that each copy replaces."""

    data: bytes
    name: bytes
    uid: bytes
    # Empty if admission has added no volume for the token.
    volume: bytes
    # Its creationTimestamp. A pod of another second is no copy of it.
    seconds: int
    premises: dict[bytes, Sequence[Compare]]


@dataclass(slots=True)
class _Original(Create[core.Pod]):
    """A create that is passed to `admitted` when only its commit is left."""

    admitted: Callable[[Create[core.Pod]], None] = lambda request: None

    def commit(self, committer: Committer, kv: KeyValue | None) -> Awaitable[Written | WriteConflict]:
        self.admitted(self)
        return committer.commit(self, kv)


class PodSeries:
    """The pods that one of Orchestra's controllers creates from a template in one step of its work.

    `new_uid` and `suffix` return a uid and the random end of a name.
    """

    def __init__(
        self,
        template: core.Pod,
        retrier: Retrier,
        clock: Clock,
        new_uid: Callable[[], str],
        suffix: Callable[[], str],
    ) -> None:
        self._template = template
        self._retrier = retrier
        self._clock = clock
        self._new_uid = new_uid
        self._suffix = suffix
        self._prototype: _Prototype | None = None

    async def create(self) -> core.Pod:
        """Creates one more pod, as ObjectStore.create() would. Calls may overlap. Raises: ApiError."""
        is_first_try = True

        async def request() -> "Create[core.Pod]":
            nonlocal is_first_try
            prototype, is_first_try = self._prototype if is_first_try else None, False
            uid = self._new_uid()
            suffix = self._suffix()
            if prototype is not None and prototype.seconds == self._clock.wall_ns() // NS_PER_SECOND:
                return self._copy(prototype, uid, suffix)
            self._prototype = None
            return _Original(POD, copy_of(self._template), uid=uid, name_suffix=suffix, admitted=self._keep)

        return await self._retrier.create(request)

    def _copy(self, prototype: _Prototype, uid: str, suffix: str) -> Create[core.Pod]:
        # Each text keeps its length, so the encoding stays valid.
        data = prototype.data.replace(prototype.name, prototype.name[: -len(suffix)] + suffix.encode())
        data = data.replace(prototype.uid, uid.encode())
        if prototype.volume:
            data = data.replace(prototype.volume, (token_volume.PREFIX + self._suffix()).encode())
        return Create(POD, core.Pod.FromString(data), premises=prototype.premises, is_admitted=True)

    def _keep(self, request: Create[core.Pod]) -> None:
        """Makes an admitted pod the prototype, unless a copy of it could differ from a pod of its own."""
        if request.is_reviewed or request.claims is not NO_CLAIMS or self._template.metadata.name:
            return
        metadata = request.obj.metadata
        data = request.obj.SerializeToString()
        name = metadata.name.encode()
        volume = b""
        if token_volume.find_token_volume(self._template.spec) is None:
            added = token_volume.find_token_volume(request.obj.spec)
            volume = b"" if added is None else added.name.encode()
        # A random text may by chance be a part of another one.
        if data.count(name) == 1 and not (volume and volume in self._template.SerializeToString() + name):
            seconds = metadata.creationTimestamp.seconds
            self._prototype = _Prototype(data, name, metadata.uid.encode(), volume, seconds, request.premises)
