"""The controller that keeps a certificate in each Secret that an object asks for."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    Conflict,
    Forbidden,
    InternalError,
    Invalid,
)
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ReconcileResult, requeue_at
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.edge.certificates import certificate_secrets, desired_certificates, plan
from orchestra.control.edge.certificates.acme_client import Connect
from orchestra.control.edge.certificates.acme_orders import Orders, Resolve
from orchestra.control.edge.certificates.acme_state import Ledger
from orchestra.control.edge.certificates.ca_secrets import HomeAuthority, home_authority
from orchestra.control.edge.certificates.plan import Held, Wanted
from orchestra.control.edge.certificates.requesters import Askers, SecretKey
from orchestra.control.edge.context import Edge
from orchestra.objects.network.https import ACME, AUTHORITY_SECRET, AUTO, CLUSTER, Standing, is_at_home
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE
from orchestra.security.pki import local_ca
from orchestra.security.pki.keys import new_key
from orchestra.store.informer import latest

log = get_logger("certificates")

# What no event announces is looked at again after this time: a refused write, and the holders of hosts.
_AGAIN_SECONDS: Final = 30


class Keeper:
    """Its keys are those of the Secrets. An order runs in a task of its own, and holds up no reconcile.

    standing_changed: called with a Secret whose entry in `standings` is new.
    """

    def __init__(
        self, edge: Edge, askers: Askers, tasks: Supervisor, connect: Connect, resolve: Resolve
    ) -> None:
        self._edge = edge
        self._objects = edge.context.objects
        self._askers = askers
        self._tasks = tasks
        self.queue: WorkQueue[SecretKey] = WorkQueue(rng=self._objects.rng)
        self._secrets = edge.secrets.informer
        self.informers = (self._secrets,)
        self._writes: OwnWrites[SecretKey] = OwnWrites(self._objects)
        self._holders = Ledger(self._objects, "holders")
        settings = edge.context.settings.acme
        self._orders = None if settings is None else Orders(edge, settings, self, connect, resolve)
        self._ordering: set[SecretKey] = set()
        self._retried: set[SecretKey] = set()
        self.wanted: dict[SecretKey, Wanted] = {}
        self.standings: dict[SecretKey, Standing] = {}
        self.standing_changed: Callable[[SecretKey], None] = lambda key: None

    async def start(self) -> None:
        """Reads the ledgers, and starts what follows the authority. Raises: ApiError."""
        await self._holders.load()
        self._tasks.start("clock", self._follow_clock)
        if self._orders is not None:
            await self._orders.load()
            self._tasks.start("windows", self._orders.follow_windows)
            self._tasks.start("addresses", self._orders.follow_addresses)

    async def _follow_clock(self) -> None:
        """Plans all again when the clock was set or the machine has slept, because timers notice neither."""
        clock = self._objects.clock
        known = clock.wall_ns() - clock.monotonic_ns()
        while True:
            await asyncio.sleep(_AGAIN_SECONDS)
            if abs((offset := clock.wall_ns() - clock.monotonic_ns()) - known) > 2 * NS_PER_SECOND:
                known = offset
                self._change_all()

    def _change_all(self) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    def all_keys(self) -> list[SecretKey]:
        """Every Secret that is asked for."""
        return list(self._askers.secrets)

    def changed(self, key: SecretKey) -> None:
        """Has a Secret reconciled."""
        self.queue.add(key)

    def retry(self, key: SecretKey) -> None:
        """Has the waits of a Secret ended."""
        self._retried.add(key)
        self.queue.add(key)

    def secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        """A handler for the Secrets' informer."""
        its = latest(old, new).metadata
        key = its.namespace, its.name
        if key == (SYSTEM_NAMESPACE, AUTHORITY_SECRET):
            self._change_all()
        elif key in self._askers.secrets:
            self.queue.add(key)

    async def reconcile(self, key: SecretKey) -> ReconcileResult:
        """Issues a certificate or starts an order if one is due, and notes how the Secret stands."""
        await self._writes.wait_until_cached(key, self._secrets)
        standing, at = await self._keep(key) if key in self._askers.secrets else (None, None)
        if standing is None or standing.issuer in ("", CLUSTER):
            self._retried.discard(key)
        if standing is None:
            self.wanted.pop(key, None)
            self.standings.pop(key, None)
            return DONE
        if self.standings.get(key) != standing:
            self.standings[key] = standing
            self.standing_changed(key)
        return requeue_at(at * NS_PER_SECOND if at else None, self._objects.clock.wall_ns())

    def _read(self, key: SecretKey) -> tuple[core.Secret | None, Held | None, bool]:
        """A Secret, its certificate, and whether it is ours to write."""
        secret = self._secrets.get(*key)
        if secret is None:
            return None, None, True
        checked = self._edge.secrets.load(*key)
        is_ours = certificate_secrets.is_ours(secret)
        issuer = secret.metadata.annotations.get(certificate_secrets.ISSUER, "")[:256] if is_ours else ""
        return (
            secret,
            None if isinstance(checked, str) else certificate_secrets.held_of(checked, issuer),
            is_ours,
        )

    async def _keep(self, key: SecretKey) -> tuple[Standing | None, int | None]:
        """Returns the Secret's standing, and when to look at it again."""
        asking = self._askers.asking(key)
        now = self._holders.now()
        hosts = sorted({host for each in asking for host in each.wishes.secrets[key[1]]})
        asked = asking[0].wishes.issuer
        issuer = desired_certificates.issuer_of(asked, hosts)
        await self._hold(key[0], hosts, lambda host: False)
        secret, held, is_ours = self._read(key)
        named = tuple(hosts[: desired_certificates.CERTIFICATE_HOSTS_MAX])
        standing = Standing(key[1], named, issuer=self._name_of(issuer) if is_ours else "")
        if held is not None:
            covered = tuple(sorted(held.hosts.intersection(named))) if is_ours else named
            standing = Standing(key[1], covered, held.issuer, held.begins, held.expires)
        if problem := self._hindrance(key, secret, is_ours, issuer, len(hosts)):
            self.wanted.pop(key, None)
            return standing._replace(problem=problem), None
        if not is_ours:
            self.wanted.pop(key, None)
            return standing, None
        try:
            authority = await home_authority(self._objects) if issuer == CLUSTER else None
            holders = await self._hold(
                key[0],
                hosts,
                lambda host: not desired_certificates.obstacle(host, authority and authority.domains),
            )
            why_not = partial(self._why_not, key[0], asked, holders, authority)
            problems = list(filter(None, map(why_not, hosts)))
            granted = frozenset(host for host in hosts if not why_not(host))
            if authority is not None or not granted:
                self.wanted.pop(key, None)
            if not granted:
                decided = plan.Plan()
            elif authority is not None:
                decided = await self._issue(key, granted, secret, held, authority)
            else:
                decided = await self._order(key, granted)
        except (BadRequest, Forbidden, Invalid, InternalError) as error:
            return standing._replace(
                problem=f"no certificate is issued: {error.message:.400}"
            ), now + _AGAIN_SECONDS
        if decided.order:
            # The standing of the last attempt stays while the next one runs.
            known = self.standings.get(key)
            return known if issuer == CLUSTER or (known and known[:5] == standing[:5]) else standing, None
        at = decided.at
        if any(each != key[0] for each in holders.values()):
            at = min(at or now + _AGAIN_SECONDS, now + _AGAIN_SECONDS)
        return standing._replace(
            next=decided.at, problem=desired_certificates.summary([*problems, *decided.problems])
        ), at

    async def _hold(
        self, namespace: str, hosts: list[str], can_issue: Callable[[str], bool]
    ) -> dict[str, str]:
        """Finds and records the holder of each host, before another reconcile can run."""
        holders = {host: self._askers.holder(host, namespace, self._holders) for host in hosts}
        issued = {host for host in hosts if holders[host] == namespace and can_issue(host)}
        now = self._holders.now()
        await self._holders.write(self._askers.holder_changes(namespace, holders, issued, self._holders, now))
        return holders

    def _name_of(self, issuer: str) -> str:
        return self._orders.settings.directory if issuer == ACME and self._orders else issuer

    def _hindrance(
        self, key: SecretKey, secret: core.Secret | None, is_ours: bool, issuer: str, hosts: int
    ) -> str:
        """Why the Secret cannot be kept at all."""
        if not is_ours:
            why = self._edge.secrets.load(*key)
            advice = "Orchestra has not made its certificate, so mend or delete it"
            return f"{why.replace('The', 'the', 1)}. {advice}" if isinstance(why, str) else ""
        if secret is not None and secret.immutable:
            return "the Secret is immutable, so its certificate cannot be renewed: delete it"
        if hosts > desired_certificates.CERTIFICATE_HOSTS_MAX:
            limit = desired_certificates.CERTIFICATE_HOSTS_MAX
            return f"a certificate has at most {limit} hosts: use more Secrets"
        if issuer == ACME and self._orders is None:
            return "ACME is off, because the leading master has --acme-directory=off"
        return ""

    def _why_not(
        self, namespace: str, asked: str, holders: dict[str, str], authority: HomeAuthority | None, host: str
    ) -> str:
        """Why a host is left out of the certificate."""
        if holders[host] != namespace:
            if host.startswith("*"):
                return f"{host}, or a host that it covers, belongs to another namespace: name each host"
            return f"{host} belongs to another namespace, which has named it or a wildcard for it first"
        if authority is None and asked == AUTO and is_at_home(host):
            return f"{host} is a name at home, which needs another Secret than the public names"
        return desired_certificates.obstacle(host, authority and authority.domains)

    async def _issue(
        self,
        key: SecretKey,
        hosts: frozenset[str],
        secret: core.Secret | None,
        held: Held | None,
        authority: HomeAuthority,
    ) -> plan.Plan:
        """Keeps a certificate of the cluster's authority. One that begins in the future had a wrong clock."""
        now = self._holders.now()
        is_same = held and secret and held.hosts == hosts and secret.data.get("ca.crt") == authority.root
        if held and is_same and held.begins <= now < (renewal := plan.renewal_time(held)):
            return plan.Plan(at=renewal)
        site_key = new_key()
        chain = local_ca.site_certificate(sorted(hosts), site_key, authority.key, now)
        await self._write(
            key, certificate_secrets.filled(key, secret, CLUSTER, chain, site_key, authority.root)
        )
        return plan.Plan(tuple(hosts))

    async def _write(self, key: SecretKey, secret: core.Secret) -> None:
        """It fails if the Secret has come or changed since it was read."""
        try:
            await (self._writes.update if secret.metadata.resourceVersion else self._writes.create)(
                key, secret
            )
        except AlreadyExists as error:
            raise Conflict(error.message) from None

    async def _order(self, key: SecretKey, hosts: frozenset[str]) -> plan.Plan:
        assert self._orders is not None
        settings = self._orders.settings
        ledger = self._orders.ledger
        wanted = Wanted(*key, hosts, settings.directory, self._read(key)[1], settings.is_limited)
        self.wanted[key] = wanted
        if key in self._retried:
            self._retried.discard(key)
            await self._orders.hurry(wanted)
        decided = plan.plan(wanted, ledger, ledger.now())
        if decided.order and key not in self._ordering:
            self._ordering.add(key)
            name = "order/" + "/".join(key)
            self._tasks.start(name, partial(self._attempt, self._orders, key))
            self._tasks.forget(name)
        return decided

    async def _attempt(self, orders: Orders, key: SecretKey) -> None:
        try:
            await orders.attempt(key)
        except ApiError as error:
            log.warning("an order is interrupted", secret="/".join(key), why=error)
            await asyncio.sleep(_AGAIN_SECONDS)
        self._ordering.remove(key)
        self.queue.add(key)

    async def store(self, key: SecretKey, issuer: str, chain: bytes, site_key: bytes) -> bool:
        """Writes an ordered certificate, unless the Secret is not ours any more. Raises: ApiError."""
        await self._writes.wait_until_cached(key, self._secrets)
        secret, _, is_ours = self._read(key)
        if not is_ours or key not in self.wanted:
            return False
        await self._write(key, certificate_secrets.filled(key, secret, issuer, chain, site_key))
        return True
