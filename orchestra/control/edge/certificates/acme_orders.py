"""Carries out the plans for an ACME authority: orders, times of renewal, and looks at hosts' addresses."""

import asyncio
import base64
import contextlib
import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, Protocol
from urllib.parse import urlsplit

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import ApiError, BadRequest
from orchestra.base.log import get_logger
from orchestra.control.edge.certificates import certificate_secrets, plan, rate_limits
from orchestra.control.edge.certificates.acme_client import AcmeError, Call, Connect
from orchestra.control.edge.certificates.acme_state import Ledger
from orchestra.control.edge.certificates.ca_secrets import account_key
from orchestra.control.edge.certificates.challenges import Unanswered, answering
from orchestra.control.edge.certificates.plan import AUTHORITY_WAIT, Held, Wanted
from orchestra.control.edge.certificates.rate_limits import DAY, HOUR, NOTHING, WEEK
from orchestra.control.edge.certificates.requesters import SecretKey
from orchestra.control.edge.context import Edge
from orchestra.objects.network.https import AcmeSettings
from orchestra.security.pki.keys import new_key, public_key_of, unwrap, wrap

log = get_logger("certificates")

# Each order has a process of about 45 MB. Those that have failed before share one of these places.
_ORDERS_AT_ONCE: Final = 3
# How often the times of renewal are asked for, unless the authority says otherwise.
_WINDOW_SECONDS: Final = 6 * HOUR
_WINDOWS_AT_ONCE: Final = 200
_LOOK_SECONDS: Final = 10
# A host whose addresses keep changing, as behind a CDN, gets no more early attempts after so many failures.
_HURRIED_FAILURES_MAX: Final = 12

Resolve = Callable[[str], Awaitable[Sequence[str]]]


async def resolve(host: str) -> Sequence[str]:
    """Some addresses of a host as this master sees them. A slow resolver must not take the loop's threads."""
    try:
        found = await in_daemon_thread(partial(socket.getaddrinfo, f"{host}.", 80, type=socket.SOCK_STREAM))
    except OSError:
        return ()
    return sorted({str(each[4][0]) for each in found})[:8]


class Secrets(Protocol):
    """The Secrets that the orders are for."""

    # Those that are to have a certificate from the authority, as of their last reconcile.
    wanted: dict[SecretKey, Wanted]

    def changed(self, key: SecretKey) -> None:
        """Has a Secret reconciled."""
        ...

    async def store(self, key: SecretKey, issuer: str, chain: bytes, site_key: bytes) -> bool:
        """Writes a certificate, unless the Secret is not ours to write any more. Raises: ApiError."""
        ...


class Orders:
    """The leader's dealings with one ACME authority."""

    def __init__(
        self, edge: Edge, settings: AcmeSettings, secrets: Secrets, connect: Connect, resolve: Resolve
    ) -> None:
        self._edge = edge
        self._objects = edge.context.objects
        self.settings = settings
        self._secrets = secrets
        self._connect = connect
        self._resolve = resolve
        self._authority = urlsplit(settings.directory).netloc
        self.ledger = Ledger(self._objects, f"acme/{rate_limits.set_name([settings.directory])}")
        self._places = asyncio.Semaphore(_ORDERS_AT_ONCE)
        self._retry_place = asyncio.Lock()
        # For each certificate, when its time of renewal is to be asked for again, by the loop's clock.
        self._ask_at: dict[str, float] = {}

    async def load(self) -> None:
        """Reads the ledger. A new leader may reach the authority better, or have other settings."""
        await self.ledger.load()
        await self.ledger.write(plan.hurried([AUTHORITY_WAIT], self.ledger, self.ledger.now()))

    async def hurry(self, wanted: Wanted) -> None:
        """Ends a Secret's waits, because a user asks for it."""
        keys = [AUTHORITY_WAIT, plan.order_wait(wanted), *map(plan.host_wait, wanted.hosts)]
        await self.ledger.write(plan.hurried(keys, self.ledger, self.ledger.now()))

    def _due(self, key: SecretKey) -> tuple[Wanted, tuple[str, ...]] | None:
        wanted = self._secrets.wanted.get(key)
        hosts = wanted and plan.plan(wanted, self.ledger, self.ledger.now()).order
        return (wanted, hosts) if wanted and hosts else None

    async def attempt(self, key: SecretKey) -> None:
        """Waits for its turn, and makes one attempt if one is still due. Raises: ApiError."""
        wanted = self._secrets.wanted.get(key)
        is_retry = wanted is not None and plan.has_failed(wanted, self.ledger)
        async with self._retry_place if is_retry else contextlib.nullcontext(), self._places:
            if self._due(key) is None:
                return
            try:
                account = await account_key(self._objects)
                async with self._connect() as call:
                    ahead = await self._open(call)
                    await self._sign_in(call, account)
                    if due := self._due(key):
                        await self._order(call, *due, account, ahead)
            except AcmeError as error:
                await self._delay(
                    AUTHORITY_WAIT, f"cannot use the authority {self._authority}: {error}", error
                )
            except BadRequest as error:
                await self._delay(AUTHORITY_WAIT, error.message)

    async def _open(self, call: Call) -> int:
        """Returns how far our clock is ahead of the authority's, unless that is too little to measure."""
        date: int = await call("open", directory=self.settings.directory, ca_file=self.settings.ca_file)
        ahead = self.ledger.now() - date
        return ahead if abs(ahead) > 30 else 0

    async def _sign_in(self, call: Call, account: bytes) -> None:
        its = self.settings
        await call(
            "sign_in", key=account.decode(), email=its.email, binding_id=its.eab_id, binding_key=its.eab_key
        )
        wait = self.ledger.get(AUTHORITY_WAIT)
        if wait is not None and wait.until <= self.ledger.now():
            await self.ledger.write({AUTHORITY_WAIT: None})

    async def _delay(self, key: str, why: str, error: AcmeError | None = None) -> None:
        retry_after = error.retry_after if error else 0
        now = self.ledger.now()
        # Attempts that ran at the same time count as one failure.
        if self.ledger.get(key, NOTHING).until <= now + retry_after:
            log.warning("no certificate", why=why)
            await self.ledger.write(plan.delayed(key, why, retry_after, self.ledger, now))

    async def _order(
        self, call: Call, wanted: Wanted, hosts: tuple[str, ...], account: bytes, ahead: int
    ) -> None:
        ledger = self.ledger
        key = (wanted.namespace, wanted.secret)
        name = wanted.order_key
        if ledger.get(name, NOTHING).names != hosts:
            sealed = base64.b64encode(wrap(new_key(), public_key_of(account))).decode()
            await ledger.write(plan.begun(wanted, hosts, sealed, ledger, ledger.now()))
        else:
            # Also this write fails at a deposed leader, before the authority hears of it.
            await ledger.write({name: replace(ledger[name], keep=ledger.now() + WEEK)})
        try:
            site_key = _opened(ledger[name].key, account)
            if not ledger[name].text:
                replaced = plan.replaced(wanted, hosts)
                url = await call("order", hosts=hosts, replaces=replaced.id if replaced else "")
                await ledger.write({name: replace(ledger[name], text=url)})
            async with answering(
                self._edge, key, await call("challenges", url=ledger[name].text, hosts=hosts)
            ):
                await call("validate")
            await self._objects.check_guards()
            chain = (await call("finish", key=site_key.decode(), hosts=hosts)).encode()
        except AcmeError as error:
            await self._failed(wanted, hosts, error)
            return
        try:
            held = certificate_secrets.received(chain, site_key, hosts, wanted.issuer)
        except BadRequest as error:
            await ledger.write({name: None})
            await self._delay(
                plan.order_wait(wanted), f"the authority's certificate is unusable: {error.message}"
            )
            return
        await self._note_renewal(call, held, ahead)
        try:
            if await self._secrets.store(key, wanted.issuer, chain, site_key):
                await ledger.write(plan.issued(wanted, held, ledger, ledger.now()))
        except ApiError as error:
            # The order stays, so the next attempt fetches the same certificate.
            await self._delay(plan.order_wait(wanted), f"the Secret cannot be written: {error.message}")

    async def _failed(self, wanted: Wanted, hosts: Sequence[str], error: AcmeError) -> None:
        ledger = self.ledger
        failed = {}
        blamed = [host for host in hosts if host in error.hosts]
        for host, addresses in zip(blamed, await asyncio.gather(*map(self._resolve, blamed)), strict=True):
            seen = f"it has {', '.join(addresses[:2])}" if addresses else "it has no address"
            why = f"{host} has failed at {self._authority}: {error.hosts[host]} (for the master {seen})"
            failed[host] = why, addresses
            log.warning("no certificate", why=why)
        if error.is_over:
            await ledger.write(plan.given_up(wanted, failed, ledger, ledger.now()))
        elif ledger.now() > ledger[wanted.order_key].since + DAY:
            # It may have been issued, so its limits stay used.
            await ledger.write({wanted.order_key: None})
        if not failed:
            why = (
                str(error)
                if isinstance(error, Unanswered)
                else f"the order at {self._authority} has failed: {error}"
            )
            is_for_all = error.status == 503 and error.retry_after
            await self._delay(AUTHORITY_WAIT if is_for_all else plan.order_wait(wanted), why, error)

    async def _note_renewal(self, call: Call, held: Held, ahead: int) -> bool:
        """Asks the authority when to renew a certificate. Returns whether the noted time has changed.

        If the authority does not answer, a time that is noted already stays.
        """
        try:
            suggested, again = await call("window", id=held.id)
        except AcmeError as error:
            log.info("the authority suggests no time of renewal", why=error)
            self._ask_again([held], error.retry_after)
            if plan.renewal_key(held) in self.ledger:
                return False
            suggested = None
        else:
            self._ask_again([held], again)
        window = (suggested[0], suggested[1]) if suggested else None
        changes = plan.timed(self.ledger, held, window, ahead, self.ledger.now())
        await self.ledger.write(changes)
        return bool(changes)

    def _ask_again(self, certificates: Iterable[Held], seconds: int) -> None:
        at = asyncio.get_running_loop().time() + min(max(seconds or _WINDOW_SECONDS, 60), DAY)
        self._ask_at |= dict.fromkeys((each.id for each in certificates), at)

    async def follow_windows(self) -> None:
        """Keeps the times of renewal current, also against our own clock. It writes only what has changed."""
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            now = asyncio.get_running_loop().time()
            ledger = self.ledger
            wanted = self._secrets.wanted
            ours = {key: it.held for key, it in wanted.items() if it.held and it.held.issuer == it.issuer}
            self._ask_at = {held.id: self._ask_at.get(held.id, now) for held in ours.values()}
            if min(self._ask_at.values(), default=now + 1) > now:
                continue
            if ledger.get(AUTHORITY_WAIT, NOTHING).until > ledger.now():
                continue
            due = [(key, held) for key, held in ours.items() if self._ask_at[held.id] <= now][
                :_WINDOWS_AT_ONCE
            ]
            try:
                async with self._places, self._connect() as call:
                    ahead = await self._open(call)
                    for key, held in due:
                        if await self._note_renewal(call, held, ahead):
                            self._secrets.changed(key)
            except AcmeError as error:
                log.info("cannot ask the authority for the times of renewal", why=error)
                self._ask_again(ours.values(), max(error.retry_after, HOUR))

    async def follow_addresses(self) -> None:
        """Ends a host's wait when it gets a new address, since that often mends what has failed."""
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            for key, wanted in list(self._secrets.wanted.items()):
                for host in wanted.hosts:
                    name = plan.host_wait(host)
                    ledger = self.ledger
                    wait = ledger.get(name, NOTHING)
                    if wait.until <= ledger.now() or wait.failures >= _HURRIED_FAILURES_MAX:
                        continue
                    if not set(await self._resolve(host)).issubset(wait.names):
                        await ledger.write(plan.hurried([name], ledger, ledger.now()))
                        self._secrets.changed(key)


def _opened(sealed: str, account: bytes) -> bytes:
    try:
        return unwrap(base64.b64decode(sealed), account)
    except BadRequest:
        raise AcmeError("it belongs to an earlier account", is_over=True) from None
