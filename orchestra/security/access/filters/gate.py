"""The Gate: the one place that decides whether a call may go on, on every port of a master.

For each call it finds the caller, counts the request, checks the rights that the method's rule names, and
writes the audit record. It checks open streams again whenever a credential or a right may be gone.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from orchestra.aio.batches import BATCH_SIZE
from orchestra.aio.rpc.contract import Context, Metadata
from orchestra.aio.rpc.metadata import AUTHORIZATION
from orchestra.aio.rpc.status import code_of
from orchestra.base.errors import ApiError, TooManyRequests, Unavailable
from orchestra.base.log import get_logger
from orchestra.security.access.authn.authenticator import (
    Authenticator,
    Identity,
    RetiredToken,
    UnknownCredential,
)
from orchestra.security.access.authn.credential_cache import Records
from orchestra.security.access.authn.impersonation import impersonated
from orchestra.security.access.authz.authorizer import Policy
from orchestra.security.access.filters.audit import AuditLog, AuditSettings
from orchestra.security.access.filters.flow_control import FlowControl
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.auth.limits import CallerLimits, Usage
from orchestra.security.auth.model import ANONYMOUS, Attributes, User
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("access")

_ANONYMOUS: Final = User(ANONYMOUS)
_NOTHING: Final = Attributes("")
# etcd's clients send their token under this key.
_ETCD_TOKEN: Final = "token"
_CATCH_UP_SECONDS: Final = 3.0
# Between two checks of all open streams: at least, and at most.
_RECHECK_SECONDS: Final = 0.1
_EXPIRY_SECONDS: Final = 60.0
# Anyone can cause any number of refusals. Within this time each is logged once, and only so many.
_REFUSALS_SECONDS: Final = 10.0
_REFUSALS_MAX: Final = 100
# A caller that is told to slow down more often than this in a second has to wait for those answers.
_PROMPT_REJECTIONS: Final = 25
# The delays differ, so that its connections do not all come back at once.
_REJECTION_SECONDS: Final = (0.5, 1.5)


class Known(NamedTuple):
    """A connection's last caller. It holds for calls with the same metadata, within the gate's epoch.

    user: the one that it acts as. rights: what acting so takes. is_free: nothing is to check or to count.
    """

    metadata: Metadata
    epoch: int
    identity: Identity
    user: User
    rights: tuple[Attributes, ...]
    is_free: bool
    source: str


class OpenStream(Protocol):
    """A streaming call that has been let in."""

    @property
    def rests_on_objects(self) -> bool:
        """Whether a change to a role or a pod, or the passing of time, can end the stream.

        That is not so for an agent's session, which ends only with its credential.
        """
        ...

    async def may_go_on(self) -> bool:
        """Checks its caller again."""
        ...


class Gate:
    """Authenticates and authorizes the calls to a master.

    Each port reaches it through a PortGuard. Give `run` to a supervisor.
    """

    def __init__(
        self, keys: MasterKeys, limits: CallerLimits, audit: AuditLog, *, trusts_local: bool = True
    ) -> None:
        self.keys = keys
        self.audit = audit
        self.usage = Usage(limits)
        self.limits = limits
        self.flows = FlowControl()
        self.streams: dict[asyncio.Task[Any], OpenStream] = {}
        # Grows whenever a credential or a right may be gone.
        self.epoch = 0
        self._authenticator = Authenticator(keys, trusts_local=trusts_local)
        self.is_local = self._authenticator.is_local
        # Counts the denials in the audit log: a flood of them would push its history out.
        self.denials = Usage(CallerLimits(requests_per_second=5))
        self._rejections = Usage(CallerLimits(requests_per_second=_PROMPT_REJECTIONS))
        self._doubted = asyncio.Event()
        self._doubts_all = False
        # The streams that were let in by checks which a change has overtaken.
        self._overtaken: set[asyncio.Task[Any]] = set()
        self._refusals: set[tuple[str, str]] = set()
        self._refusals_since = 0.0
        keys.subscribe(self._doubt)

    def reconfigure(self, limits: CallerLimits, audit: AuditSettings) -> None:
        """Applies to the next call. Streams that are open stay open, and count."""
        self.limits = self.usage.limits = limits
        self.audit.reconfigure(audit)

    def attach(self, records: Records, policy: Policy) -> None:
        """The store is open."""
        self._authenticator.attach(records, policy)
        self.flows.attach(policy.informers.of)
        records.on_removal = self._doubt
        records.on_session_end = policy.on_loss = self._doubt_objects

    @property
    def records(self) -> Records:
        """The cache of the cluster's credentials. Raises: Unavailable before `attach`."""
        return self._authenticator.caches[0]

    @property
    def policy(self) -> Policy:
        """The cache of roles that decides what users may do. Raises: Unavailable before `attach`."""
        return self._authenticator.caches[1]

    async def review(self, token: str, audiences: Sequence[str]) -> Identity:
        """Whose a token is that came in a request. Without audiences it has to be for the API.

        Raises: Unauthorized.
        """

        async def find() -> Identity:
            return self._authenticator.of_token(token, audiences)

        identity = await self._found(find)
        self._authenticator.check_expiry(identity)
        return identity

    def known(self, context: Context) -> Known | None:
        """The caller, if the connection's last call had the same."""
        known: Known | None = context.origin().state
        if (
            known is not None
            and known.epoch == self.epoch
            and known.metadata == context.invocation_metadata()
        ):
            return known
        return None

    async def identify(self, context: Context) -> Known:
        """Authenticates a caller, and remembers the result on its connection for later calls.

        Raises: Unauthorized, Unavailable, BadRequest.
        """
        metadata = context.invocation_metadata()
        epoch = self.epoch
        source = context.peer()
        identity = await self._found(lambda: self._authenticator.identify(context, _token(metadata)))
        user, rights = impersonated(metadata)
        is_free = identity.user.is_superuser and not rights and not identity.expires_seconds
        known = context.origin().state = Known(
            metadata, epoch, identity, user or identity.user, rights, is_free, source
        )
        return known

    async def identify_again(self, before: Known, context: Context) -> Known:
        """For an open stream. A pod's stream outlasts its token, a person's does not. Raises: ApiError."""
        try:
            known = self.known(context) or await self.identify(context)
        except RetiredToken:
            raise Unavailable("the cluster's authority was replaced: call again with the new token") from None
        if known.user != before.user and not known.user.is_superuser:
            raise Unavailable("the cluster was closed: call again")
        if known.identity.credential:
            self._authenticator.check_expiry(known.identity)
        return known

    def count(self, known: Known) -> None:
        """Counts a request. Raises: Unauthorized, TooManyRequests."""
        self._authenticator.check_expiry(known.identity)
        self.usage.request(known.identity.user, time.monotonic())

    async def slow_down(self, user: User) -> None:
        """Delays the rejection of a caller that ignores them: at full speed they too would fill the loop."""
        try:
            self._rejections.request(User(user.name), time.monotonic())
        except TooManyRequests:
            await asyncio.sleep(random.uniform(*_REJECTION_SECONDS))

    async def _found(self, find: Callable[[], Awaitable[Identity]]) -> Identity:
        try:
            return await find()
        except UnknownCredential:
            await self.catch_up()
            return await find()

    async def allows(self, user: User, asked: Attributes) -> bool:
        """Whether a user may do what is asked. A right just granted at any master counts.

        Raises: Unavailable.
        """
        if user.is_superuser or self.policy.allows(user, asked):
            return True
        await self.catch_up()
        return self.policy.allows(user, asked)

    async def catch_up(self) -> None:
        """Waits until the caches of credentials and roles have every write so far. Raises: Unavailable."""
        try:
            async with asyncio.timeout(_CATCH_UP_SECONDS):
                for cache in self._authenticator.caches:
                    await cache.catch_up()
        except (ApiError, StoreUnavailable, TimeoutError) as error:
            raise Unavailable(
                "this master cannot check the caller: no majority of masters answers", not_done=True
            ) from error

    def refused(self, method: str, source: str, error: ApiError) -> None:
        """Logs and audits a call without valid credentials."""
        now = time.monotonic()
        if now - self._refusals_since > _REFUSALS_SECONDS:
            self._refusals = set()
            self._refusals_since = now
        key = source.rpartition(":")[0], error.message
        if key not in self._refusals and len(self._refusals) < _REFUSALS_MAX:
            self._refusals.add(key)
            log.warning("refused a call", peer=source, method=method, why=error)
            more = {"annotations": {"reason": error.message}}
            self.audit.record(method, source, _ANONYMOUS, _ANONYMOUS, _NOTHING, code_of(error).name, more)

    def track(self, task: "asyncio.Task[Any]", stream: OpenStream, epoch: int) -> None:
        """Adds to `streams`. epoch: in which its checks began; it must not miss a change since."""
        self.streams[task] = stream
        if epoch != self.epoch:
            self._overtaken.add(task)
            self._doubted.set()

    def _doubt(self) -> None:
        """Has every caller checked again."""
        self._doubts_all = True
        self._doubt_objects()

    def _doubt_objects(self) -> None:
        self.epoch += 1
        self._doubted.set()

    async def run(self) -> None:
        """Ends the streams of callers that have lost their credential or a right. Endless."""
        while True:
            # The timeout is for credentials that expire.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_EXPIRY_SECONDS):
                    await self._doubted.wait()
            self._doubted.clear()
            doubts_all, self._doubts_all = self._doubts_all, False
            overtaken, self._overtaken = self._overtaken, set()
            tasks = [
                task
                for task, stream in self.streams.items()
                if doubts_all or task in overtaken or stream.rests_on_objects
            ]
            async with asyncio.TaskGroup() as checks:
                for number, task in enumerate(tasks, 1):
                    checks.create_task(self._recheck(task))
                    if not number % BATCH_SIZE:
                        await asyncio.sleep(0)
            await asyncio.sleep(_RECHECK_SECONDS)

    async def _recheck(self, task: "asyncio.Task[Any]") -> None:
        if task in self.streams and not await self.streams[task].may_go_on() and task in self.streams:
            task.cancel()


def _token(metadata: Metadata) -> str:
    """Credentials of an unknown form count as a wrong token, never as none."""
    found = dict(metadata)
    text = str(found.get(AUTHORIZATION) or found.get(_ETCD_TOKEN) or "")
    scheme, _, token = text.partition(" ")
    return (token.strip() if scheme.lower() == "bearer" else "") or text
