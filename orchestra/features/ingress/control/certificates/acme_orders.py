"""Orders TLS certificates from an ACME server (the "authority"), such as Let's Encrypt.

Every step is first recorded in a `RecordStore`, so a new leader can resume the order and stay within the
authority's rate limits. All times in records, like `records.now()`, are Unix times in seconds.

A "wait" is the record of a back-off after a failure. It applies to one host, to one order, or under
AUTHORITY_WAIT_KEY to all orders. Its field `until` is its end, and `failures` counts consecutive failures. In
a host's wait, the field `names` holds the IP addresses to which the host resolved when it failed.

The ACME protocol runs in a child process. `connect` starts one, and `call` runs a named operation in it.
`account` is the private key of the cluster's ACME account.

Two background tasks also run here. One asks the authority for each certificate's "renewal window", the period
in which to renew it (ARI, RFC 9773). The other ends a failed host's back-off when its DNS records change.
"""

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
from orchestra.features.ingress.control.certificates import certificate_secrets, plan, rate_limits
from orchestra.features.ingress.control.certificates.acme_client import AcmeCall, AcmeConnector, AcmeError
from orchestra.features.ingress.control.certificates.acme_state import RecordStore
from orchestra.features.ingress.control.certificates.ca_secrets import account_key
from orchestra.features.ingress.control.certificates.challenges import ChallengeNotServed, serving_challenges
from orchestra.features.ingress.control.certificates.dns01.solver import (
    DnsSolver,
    RecordNotPublished,
    plan_rounds,
)
from orchestra.features.ingress.control.certificates.plan import (
    AUTHORITY_WAIT_KEY,
    CurrentCertificate,
    WantedCertificate,
)
from orchestra.features.ingress.control.certificates.rate_limits import DAY, EMPTY_RECORD, HOUR, WEEK
from orchestra.features.ingress.control.certificates.requesters import SecretKey
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.model.https import without_covered_hosts
from orchestra.security.pki.acme_settings import AcmeSettings
from orchestra.security.pki.keys import new_key, public_key_of, unwrap, wrap

log = get_logger("certificates")

# How many child processes may run at once. Each takes about 45 MB. At most one retries a failed order.
_ORDERS_AT_ONCE: Final = 3
# How often a certificate's renewal window is fetched, unless the authority sends Retry-After.
_WINDOW_SECONDS: Final = 6 * HOUR
# How many renewal windows one child process fetches.
_WINDOWS_AT_ONCE: Final = 200
# The interval of the two background tasks.
_POLL_SECONDS: Final = 10
# A smaller difference between the leader's clock and the authority's is taken for the delay of the response.
_CLOCK_TOLERANCE_SECONDS: Final = 30
# After this many failures, a new address no longer ends a host's back-off. Behind a CDN, for example, a
# host's addresses keep changing.
_EARLY_RETRY_FAILURES_MAX: Final = 12

HostResolver = Callable[[str], Awaitable[Sequence[str]]]


async def resolve(host: str) -> Sequence[str]:
    """Returns up to 8 addresses of a host, as this master resolves it.

    It uses a thread of its own, so that a slow resolver does not occupy the event loop's thread pool.
    """
    try:
        found = await in_daemon_thread(partial(socket.getaddrinfo, f"{host}.", 80, type=socket.SOCK_STREAM))
    except OSError:
        return ()
    # Item 4 of each result is the socket address, which begins with the IP address.
    return sorted({str(each[4][0]) for each in found})[:8]


class SecretReconciler(Protocol):
    """What `AcmeOrders` needs from the reconciler of the Secrets, `issuer.CertificateIssuer`."""

    # The Secrets that need a certificate from the authority, as of their last reconcile.
    wanted: dict[SecretKey, WantedCertificate]

    def enqueue(self, key: SecretKey) -> None:
        """Queues a Secret for a reconcile."""
        ...

    async def store(self, key: SecretKey, issuer: str, chain: bytes, private_key: bytes) -> bool:
        """Writes a certificate. Returns False if Orchestra no longer manages the Secret. Raises: ApiError."""
        ...


class AcmeOrders:
    """Runs the orders at one ACME server.

    edge: holds the HTTP routes of the nodes' ingress proxies. An order temporarily adds routes to it that
        answer its HTTP-01 challenges.
    dns: answers the DNS-01 challenges.
    """

    def __init__(
        self,
        edge: Edge,
        settings: AcmeSettings,
        secrets: SecretReconciler,
        connect: AcmeConnector,
        resolve: HostResolver,
        dns: DnsSolver,
    ) -> None:
        self._edge = edge
        self._dns = dns
        self._objects = edge.context.objects
        self.settings = settings
        self._secrets = secrets
        self._connect = connect
        self._resolve = resolve
        self._authority = urlsplit(settings.directory).netloc
        # Each authority has its own records, under a hash of its directory's URL.
        self.records = RecordStore(self._objects, f"acme/{rate_limits.host_set_hash([settings.directory])}")
        self._slots = asyncio.Semaphore(_ORDERS_AT_ONCE)
        self._retry_slot = asyncio.Lock()
        # By a certificate's `id`, which identifies it in ARI: when to fetch its renewal window again, by the
        # event loop's clock.
        self._window_fetch_times: dict[str, float] = {}

    async def load(self) -> None:
        """Loads the records, and ends the back-off that applies to all orders.

        A new leader may have a better connection to the authority, or other settings.
        """
        await self.records.load()
        await self.records.write(plan.end_waits([AUTHORITY_WAIT_KEY], self.records, self.records.now()))

    async def end_waits(self, wanted: WantedCertificate) -> None:
        """Ends all back-offs that delay this Secret's order, because a user has asked for a retry."""
        keys = [AUTHORITY_WAIT_KEY, plan.order_wait_key(wanted), *map(plan.host_wait_key, wanted.hosts)]
        await self.records.write(plan.end_waits(keys, self.records, self.records.now()))

    def _due_order(self, key: SecretKey) -> tuple[WantedCertificate, tuple[str, ...]] | None:
        """Returns the Secret's desired certificate and the hosts to order now, or None if no order is due."""
        wanted = self._secrets.wanted.get(key)
        if wanted is None:
            return None
        hosts_to_order = plan.plan_order(wanted, self.records, self.records.now()).order
        return (wanted, hosts_to_order) if hosts_to_order else None

    async def attempt(self, key: SecretKey) -> None:
        """Waits for a free slot, and then runs an order if one is still due. Raises: ApiError."""
        wanted = self._secrets.wanted.get(key)
        is_retry = wanted is not None and plan.has_failed(wanted, self.records)
        async with (
            self._dns.reserving(wanted.zones.values() if wanted else ()),
            self._retry_slot if is_retry else contextlib.nullcontext(),
            self._slots,
        ):
            if self._due_order(key) is None:
                return
            try:
                account = await account_key(self._objects)
                async with self._connect() as call:
                    clock_skew = await self._open(call)
                    await self._sign_in(call, account)
                    if due := self._due_order(key):
                        await self._order(call, *due, account, clock_skew)
            except AcmeError as error:
                await self._back_off(
                    AUTHORITY_WAIT_KEY, f"cannot use the authority {self._authority}: {error}", error
                )
            except BadRequest as error:
                await self._back_off(AUTHORITY_WAIT_KEY, error.message)

    async def _open(self, call: AcmeCall) -> int:
        """Reads the ACME directory. Returns how many seconds the local clock is ahead of the authority's."""
        date: int = await call("open", directory=self.settings.directory, ca_file=self.settings.ca_file)
        clock_skew = self.records.now() - date
        return clock_skew if abs(clock_skew) > _CLOCK_TOLERANCE_SECONDS else 0

    async def _sign_in(self, call: AcmeCall, account: bytes) -> None:
        settings = self.settings
        await call(
            "sign_in",
            key=account.decode(),
            email=settings.email,
            binding_id=settings.eab_id,
            binding_key=settings.eab_key,
        )
        wait = self.records.get(AUTHORITY_WAIT_KEY)
        if wait is not None and wait.until <= self.records.now():
            await self.records.write({AUTHORITY_WAIT_KEY: None})

    async def _back_off(self, key: str, why: str, error: AcmeError | None = None) -> None:
        """Starts or extends the back-off whose record has this key."""
        retry_after = error.retry_after if error else 0
        now = self.records.now()
        # Attempts that ran at the same time count as one failure.
        if self.records.get(key, EMPTY_RECORD).until <= now + retry_after:
            log.warning("no certificate", why=why)
            await self.records.write(plan.record_delay(key, why, retry_after, self.records, now))

    async def _order(
        self,
        call: AcmeCall,
        wanted: WantedCertificate,
        hosts: tuple[str, ...],
        account: bytes,
        clock_skew: int,
    ) -> None:
        """Starts or resumes an order, and stores its certificate.

        The unfinished order is recorded under `order_key`. That record's field `names` holds the hosts,
        `text` the order's URL at the authority, and `key` the new certificate's private key, encrypted.
        """
        records = self.records
        secret_id = (wanted.namespace, wanted.secret)
        order_key = wanted.order_key
        names = without_covered_hosts(hosts)
        if records.get(order_key, EMPTY_RECORD).names != hosts:
            encrypted_key = base64.b64encode(wrap(new_key(), public_key_of(account))).decode()
            await records.write(plan.record_order_start(wanted, hosts, encrypted_key, records, records.now()))
        else:
            # Resume the recorded order, and keep its record for another week. All writes of records fail once
            # this master is no longer the leader, so a former leader stops here.
            await records.write({order_key: replace(records[order_key], keep=records.now() + WEEK)})
        try:
            private_key = _decrypt_key(records[order_key].key, account)
            if not records[order_key].text:
                # The current certificate if this order renews it, or None. ARI lets an order name it.
                replaced = plan.replaced_certificate(wanted, hosts)
                url = await call("order", hosts=names, replaces=replaced.id if replaced else "")
                await records.write({order_key: replace(records[order_key], text=url)})
            await self._validate(call, wanted, records[order_key].text, names)
            # "finish" finalizes the order, which makes the authority issue the certificate. A master that no
            # longer leads must not get that far.
            await self._objects.check_guards()
            chain = (await call("finish", key=private_key.decode(), hosts=names)).encode()
        except AcmeError as error:
            await self._record_failure(wanted, hosts, error)
            return
        try:
            certificate = certificate_secrets.validate_issued(chain, private_key, names, wanted.issuer)
        except BadRequest as error:
            await records.write({order_key: None})
            await self._back_off(
                plan.order_wait_key(wanted), f"the authority's certificate is unusable: {error.message}"
            )
            return
        await self._update_renewal_time(call, certificate, clock_skew)
        try:
            if await self._secrets.store(secret_id, wanted.issuer, chain, private_key):
                await records.write(plan.record_issued(wanted, certificate, records, records.now()))
        except ApiError as error:
            # The order's record stays, so the next attempt fetches the same certificate.
            await self._back_off(
                plan.order_wait_key(wanted), f"the Secret cannot be written: {error.message}"
            )

    async def _validate(
        self, call: AcmeCall, wanted: WantedCertificate, url: str, names: Sequence[str]
    ) -> None:
        """Answers the open challenges of the order at `url`, and has them validated. Raises: AcmeError."""
        denied_hosts = plan.hosts_denied_dns(wanted, self.records)
        answers = await call(
            "challenges", url=url, hosts=names, dns_hosts=list(wanted.zones), denied_hosts=denied_hosts
        )
        http_answers = [(host, token, text) for host, token, text in answers if host not in wanted.zones]
        txt_values = {host: text for host, _, text in answers if host in wanted.zones}
        rounds = plan_rounds({host: wanted.zones[host] for host in txt_values})
        async with serving_challenges(self._edge, (wanted.namespace, wanted.secret), http_answers):
            for index, hosts in enumerate(rounds):
                async with self._dns.publishing(
                    call, wanted.zones, {host: txt_values[host] for host in hosts}
                ):
                    await self.records.write(plan.record_dns_validation(hosts, self.records.now()))
                    await call("validate", later=[host for later in rounds[index + 1 :] for host in later])

    async def _host_failure(
        self, wanted: WantedCertificate, host: str, error: AcmeError
    ) -> tuple[str, Sequence[str]]:
        """Returns the message for a host that has failed and, for HTTP-01, the host's addresses."""
        if isinstance(error, RecordNotPublished):
            return f"{host}: {error.hosts[host]}", ()
        why = f"{host} has failed at {self._authority}: {error.hosts[host]}"
        if host in wanted.zones:
            return why, ()
        addresses = await self._resolve(host)
        dns_result = f"it has {', '.join(addresses[:2])}" if addresses else "it has no address"
        why += f" (for the master {dns_result})"
        if why_no_zone := wanted.why_no_zone.get(host):
            why += f". DNS-01, which needs no open port, is not used because {why_no_zone}"
        return why, addresses

    async def _record_failure(
        self, wanted: WantedCertificate, hosts: Sequence[str], error: AcmeError
    ) -> None:
        """Records a failed attempt: a back-off for each host that has failed, or else one for the order."""
        records = self.records
        blamed = [host for host in hosts if host in error.hosts]
        failures = await asyncio.gather(*(self._host_failure(wanted, host, error) for host in blamed))
        failed_hosts = dict(zip(blamed, failures, strict=True))
        for why, _ in failures:
            log.warning("no certificate", why=why)
        if error.is_over:
            was_validated = not isinstance(error, RecordNotPublished)
            await records.write(
                plan.record_order_failure(
                    wanted, failed_hosts, records, records.now(), was_validated=was_validated
                )
            )
        elif records.now() > records[wanted.order_key].since + DAY:
            # Give up the order a day after its start. Unlike `record_order_failure`, this keeps counting it
            # against the authority's rate limits, because the authority may have issued a certificate.
            await records.write({wanted.order_key: None})
        if not failed_hosts:
            why = (
                str(error)
                if isinstance(error, ChallengeNotServed)
                else f"the order at {self._authority} has failed: {error}"
            )
            delays_all_orders = error.status == 503 and error.retry_after
            await self._back_off(
                AUTHORITY_WAIT_KEY if delays_all_orders else plan.order_wait_key(wanted), why, error
            )

    async def _update_renewal_time(
        self, call: AcmeCall, certificate: CurrentCertificate, clock_skew: int
    ) -> bool:
        """Asks the authority when to renew a certificate. Returns whether the recorded time has changed.

        If the authority does not answer, an already recorded time is kept.
        """
        try:
            suggested, retry_after_seconds = await call("window", id=certificate.id)
        except AcmeError as error:
            log.info("the authority suggests no time of renewal", why=error)
            self._schedule_window_fetch([certificate], error.retry_after)
            if plan.renewal_key(certificate) in self.records:
                return False
            suggested = None
        else:
            self._schedule_window_fetch([certificate], retry_after_seconds)
        window = (suggested[0], suggested[1]) if suggested else None
        changes = plan.record_renewal_time(self.records, certificate, window, clock_skew, self.records.now())
        await self.records.write(changes)
        return bool(changes)

    def _schedule_window_fetch(self, certificates: Iterable[CurrentCertificate], seconds: int) -> None:
        """Schedules the next fetch of renewal windows, in a minute to a day. 0 stands for _WINDOW_SECONDS."""
        at = asyncio.get_running_loop().time() + min(max(seconds or _WINDOW_SECONDS, 60), DAY)
        self._window_fetch_times |= dict.fromkeys((each.id for each in certificates), at)

    async def poll_renewal_windows(self) -> None:
        """Periodically fetches the renewal windows, and records when to renew. Never returns."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            now = asyncio.get_running_loop().time()
            records = self.records
            wanted = self._secrets.wanted
            from_this_authority = {
                key: it.current for key, it in wanted.items() if it.current and it.current.issuer == it.issuer
            }
            self._window_fetch_times = {
                certificate.id: self._window_fetch_times.get(certificate.id, now)
                for certificate in from_this_authority.values()
            }
            if min(self._window_fetch_times.values(), default=now + 1) > now:
                continue
            if records.get(AUTHORITY_WAIT_KEY, EMPTY_RECORD).until > records.now():
                continue
            due = [
                (key, certificate)
                for key, certificate in from_this_authority.items()
                if self._window_fetch_times[certificate.id] <= now
            ]
            del due[_WINDOWS_AT_ONCE:]
            try:
                async with self._slots, self._connect() as call:
                    clock_skew = await self._open(call)
                    for key, certificate in due:
                        if await self._update_renewal_time(call, certificate, clock_skew):
                            self._secrets.enqueue(key)
            except AcmeError as error:
                log.info("cannot ask the authority for the times of renewal", why=error)
                self._schedule_window_fetch(from_this_authority.values(), max(error.retry_after, HOUR))

    async def poll_addresses(self) -> None:
        """Ends a host's back-off when it gets a new address, which often fixes the failure. Never returns."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            for key, wanted in list(self._secrets.wanted.items()):
                for host in wanted.hosts.difference(wanted.zones):
                    wait_key = plan.host_wait_key(host)
                    records = self.records
                    wait = records.get(wait_key, EMPTY_RECORD)
                    if wait.until <= records.now() or wait.failures >= _EARLY_RETRY_FAILURES_MAX:
                        continue
                    if not set(await self._resolve(host)).issubset(wait.names):
                        await records.write(plan.end_waits([wait_key], records, records.now()))
                        self._secrets.enqueue(key)


def _decrypt_key(encrypted_key: str, account: bytes) -> bytes:
    """Decrypts the private key of an order, which is encrypted for the account's key."""
    try:
        return unwrap(base64.b64decode(encrypted_key), account)
    except BadRequest:
        # The account's key has been replaced since the order began. "It" is the order.
        raise AcmeError("it belongs to an earlier account", is_over=True) from None
