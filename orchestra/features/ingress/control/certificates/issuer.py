"""Keeps a valid TLS certificate in each Secret that an Ingress or a Gateway requests.

It signs a certificate itself with the cluster's own CA, or starts an ACME order. A requested issuer is
CLUSTER (the cluster's CA), ACME, or AUTO, which means CLUSTER if all hosts are private names, such as those
under .lan, and otherwise ACME.

Each host name is owned by one namespace, and only that namespace gets a certificate for it. A Secret is
"managed" if Orchestra has created it and no user has replaced its certificate. Times are Unix times in
seconds.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import follow_clock_jumps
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
from orchestra.features.ingress.control.certificates import (
    certificate_secrets,
    desired_certificates,
    local_ca,
    plan,
)
from orchestra.features.ingress.control.certificates.acme_client import AcmeConnector
from orchestra.features.ingress.control.certificates.acme_orders import AcmeOrders, HostResolver
from orchestra.features.ingress.control.certificates.acme_state import RecordStore
from orchestra.features.ingress.control.certificates.ca_secrets import HomeAuthority, home_authority
from orchestra.features.ingress.control.certificates.dns01.solver import DnsSolver
from orchestra.features.ingress.control.certificates.plan import CurrentCertificate, WantedCertificate
from orchestra.features.ingress.control.certificates.requesters import RequesterIndex, SecretKey
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.model.https import ACME, AUTHORITY_SECRET, AUTO, CLUSTER, CertificateStatus
from orchestra.informers import latest
from orchestra.objects.network.private_hosts import is_in_domain, is_private_host
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE
from orchestra.security.pki.keys import new_key

log = get_logger("certificates")

# The polling interval for changes that no watch event shows: the API may now accept a Secret that it has
# rejected, or another namespace may have given up a host.
_POLL_SECONDS: Final = 30


class CertificateIssuer:
    """Reconciles Secrets. An ACME order runs in a task of its own, so it delays no reconcile.

    connect: opens a session with the ACME server.
    resolve: looks up the IP addresses of a host name.
    """

    def __init__(
        self,
        edge: Edge,
        requesters: RequesterIndex,
        dns: DnsSolver,
        tasks: Supervisor,
        connect: AcmeConnector,
        resolve: HostResolver,
    ) -> None:
        self._edge = edge
        self._objects = edge.context.objects
        self._requesters = requesters
        self._zones = dns.index
        self._tasks = tasks
        self.queue: WorkQueue[SecretKey] = WorkQueue(rng=self._objects.rng)
        self._secrets = edge.secrets.informer
        self.informers = (self._secrets,)
        self._writes: OwnWrites[SecretKey] = OwnWrites(self._objects)
        # The namespace that owns each host.
        self._owner_records = RecordStore(self._objects, scope="holders")
        settings = edge.acme
        self._orders = None if settings is None else AcmeOrders(edge, settings, self, connect, resolve, dns)
        # The Secrets whose order task is running.
        self._ordering: set[SecretKey] = set()
        # The Secrets for which a user has asked for an immediate retry.
        self._retried: set[SecretKey] = set()
        # The Secrets that need a certificate from the ACME server.
        self.wanted: dict[SecretKey, WantedCertificate] = {}
        self.statuses: dict[SecretKey, CertificateStatus] = {}
        # Called with each Secret whose entry in `statuses` is added or changed.
        self.status_changed: Callable[[SecretKey], None] = lambda key: None

    async def start(self) -> None:
        """Loads the stored records, and starts the background tasks. Raises: ApiError."""
        await self._owner_records.load()
        self._tasks.start("clock", partial(follow_clock_jumps, self._objects.clock, self._enqueue_all))
        if self._orders is not None:
            await self._orders.load()
            # The second task retries a host whose order has failed as soon as its name resolves to a new
            # address.
            self._tasks.start("windows", self._orders.poll_renewal_windows)
            self._tasks.start("addresses", self._orders.poll_addresses)

    def _enqueue_all(self) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    def all_keys(self) -> list[SecretKey]:
        """Returns every Secret that an object requests."""
        return list(self._requesters.secrets)

    def enqueue(self, key: SecretKey) -> None:
        self.queue.add(key)

    def retry(self, key: SecretKey) -> None:
        """Queues a Secret, and retries its failed ACME order without waiting for the back-off."""
        self._retried.add(key)
        self.queue.add(key)

    def domains_changed(self, domains: set[str]) -> None:
        """Retries the Secrets with a host in these domains, whose DNS zone's settings have changed."""
        for key in self.all_keys():
            if any(
                is_in_domain(host, domain) for host in self._requesters.hosts_of(key) for domain in domains
            ):
                self.retry(key)

    def secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        """A change of the cluster's CA affects all Secrets."""
        metadata = latest(old, new).metadata
        key = metadata.namespace, metadata.name
        if key == (SYSTEM_NAMESPACE, AUTHORITY_SECRET):
            self._enqueue_all()
        elif key in self._requesters.secrets:
            self.queue.add(key)

    async def reconcile(self, key: SecretKey) -> ReconcileResult:
        """Issues a certificate or starts an order if one is due, and updates the Secret's status."""
        await self._writes.wait_until_cached(key, self._secrets)
        status, requeue_time = (
            await self._reconcile_secret(key) if key in self._requesters.secrets else (None, None)
        )
        # A retry applies only to ACME orders. The issuer is "" for a certificate that a user has supplied.
        if status is None or status.issuer in ("", CLUSTER):
            self._retried.discard(key)
        if status is None:
            self.wanted.pop(key, None)
            self.statuses.pop(key, None)
            return DONE
        if self.statuses.get(key) != status:
            self.statuses[key] = status
            self.status_changed(key)
        return requeue_at(
            requeue_time * NS_PER_SECOND if requeue_time else None, self._objects.clock.wall_ns()
        )

    def _read(self, key: SecretKey) -> tuple[core.Secret | None, CurrentCertificate | None, bool]:
        """Returns a Secret, its certificate, and whether it is managed, which a missing Secret is."""
        secret = self._secrets.get(*key)
        if secret is None:
            return None, None, True
        checked = self._edge.secrets.load(*key)
        if not isinstance(checked, str) and certificate_secrets.is_placeholder(key, checked):
            return secret, None, True
        is_managed = certificate_secrets.is_managed(secret)
        issuer = (
            secret.metadata.annotations.get(certificate_secrets.ISSUER_ANNOTATION, "")[:256]
            if is_managed
            else ""
        )
        return (
            secret,
            None if isinstance(checked, str) else certificate_secrets.describe_certificate(checked, issuer),
            is_managed,
        )

    async def _reconcile_secret(self, key: SecretKey) -> tuple[CertificateStatus | None, int | None]:
        """Returns the Secret's status (or None), and the Unix time of its next reconcile (or None)."""
        now = self._owner_records.now()
        namespace, secret_name = key
        hosts = self._requesters.hosts_of(key)
        # The oldest requester chooses the issuer.
        requested_issuer = self._requesters.requesters_of(key)[0].desired.issuer
        issuer = desired_certificates.resolve_issuer(requested_issuer, hosts)
        # Record the owners of the hosts now, because the checks below may return early. `can_issue` leaves
        # out wildcard hosts. The second call records those, once it is known whether they can be certified.
        await self._assign_owners(namespace, hosts, can_issue=lambda host: False)
        secret, current, is_managed = self._read(key)
        status_hosts = tuple(hosts[: desired_certificates.CERTIFICATE_HOSTS_MAX])
        status = CertificateStatus(
            secret_name, status_hosts, issuer=self._issuer_name(issuer) if is_managed else ""
        )
        if current is not None:
            valid_hosts = current.covering(status_hosts).hosts.intersection(status_hosts)
            covered = tuple(sorted(valid_hosts)) if is_managed else status_hosts
            status = CertificateStatus(secret_name, covered, current.issuer, current.begins, current.expires)
        if problem := self._secret_problem(key, secret, is_managed, issuer, len(hosts)):
            self.wanted.pop(key, None)
            return status._replace(problem=problem), None
        if not is_managed:
            self.wanted.pop(key, None)
            return status, None
        try:
            authority = await home_authority(self._objects) if issuer == CLUSTER else None
            domains = None if authority is None else authority.domains
            why_no_zone = self._zones.choose(namespace, hosts).why_no_zone
            why_not_issuable = {
                host: desired_certificates.why_not_issuable(host, domains, why_no_zone.get(host, ""))
                for host in hosts
            }
            owners = await self._assign_owners(namespace, hosts, lambda host: not why_not_issuable[host])
            why_excluded = partial(self._why_excluded, namespace, requested_issuer, owners, authority)
            exclusions = {host: why_excluded(host) or why_not_issuable[host] for host in hosts}
            problems = list(filter(None, exclusions.values()))
            granted = frozenset(host for host in hosts if not exclusions[host])
            if authority is not None or not granted:
                self.wanted.pop(key, None)
            if not granted:
                decision = plan.OrderPlan()
            elif authority is not None:
                decision = await self._issue_from_cluster_ca(key, granted, secret, current, authority)
            else:
                decision = await self._order(key, granted)
        except (BadRequest, Forbidden, Invalid, InternalError) as error:
            problem = f"no certificate is issued: {error.message:.400}"
            return status._replace(problem=problem), now + _POLL_SECONDS
        if decision.order:
            # A certificate has just been signed or is being ordered, and another reconcile follows when it is
            # written or the order ends. Keep the previous status until then, so that users still see why the
            # last attempt failed. But during an ACME order, show the new status if a field other than `next`
            # and `problem` has changed.
            previous = self.statuses.get(key)
            is_same = previous is not None and (
                previous._replace(next=status.next, problem=status.problem) == status
            )
            return (previous if issuer == CLUSTER or is_same else status), None
        requeue_time = decision.next_at
        if any(each != namespace for each in owners.values()):
            # Poll, because no watch event shows when the other namespace gives up its host.
            requeue_time = min(requeue_time or now + _POLL_SECONDS, now + _POLL_SECONDS)
        return status._replace(
            next=decision.next_at, problem=desired_certificates.summarize([*problems, *decision.problems])
        ), requeue_time

    async def _assign_owners(
        self, namespace: str, hosts: list[str], can_issue: Callable[[str], bool]
    ) -> dict[str, str]:
        """Determines, records and returns the namespace that owns each host.

        A wildcard host is recorded only if `namespace` owns it and `can_issue(host)` says that the issuer can
        certify it. The records in memory are updated before this coroutine first yields to the event loop, so
        two reconciles cannot give a host to different namespaces.
        """
        records = self._owner_records
        owners = {host: self._requesters.owner(host, namespace, records) for host in hosts}
        issuable = {host for host in hosts if owners[host] == namespace and can_issue(host)}
        changes = self._requesters.owner_changes(namespace, owners, issuable, records, records.now())
        await records.write(changes)
        return owners

    def _issuer_name(self, issuer: str) -> str:
        """Returns the issuer as a status shows it: ACME is replaced by the URL of its directory."""
        return self._orders.settings.directory if issuer == ACME and self._orders else issuer

    def _secret_problem(
        self, key: SecretKey, secret: core.Secret | None, is_managed: bool, issuer: str, host_count: int
    ) -> str:
        """Returns why the Secret cannot have a working certificate at all, or ""."""
        if not is_managed:
            why = self._edge.secrets.load(*key)
            advice = "Orchestra has not made its certificate, so fix or delete it"
            return f"{why.replace('The', 'the', 1)}. {advice}" if isinstance(why, str) else ""
        if secret is not None and secret.immutable:
            return "the Secret is immutable, so its certificate cannot be renewed: delete it"
        if host_count > desired_certificates.CERTIFICATE_HOSTS_MAX:
            limit = desired_certificates.CERTIFICATE_HOSTS_MAX
            return f"a certificate has at most {limit} hosts: use more Secrets"
        if issuer == ACME and self._orders is None:
            return "ACME is off, because the leading master has --acme-directory=off"
        return ""

    def _why_excluded(
        self,
        namespace: str,
        requested_issuer: str,
        owners: dict[str, str],
        authority: HomeAuthority | None,
        host: str,
    ) -> str:
        """Returns why this Secret may not have a host, or "". `authority` is None for ACME."""
        if owners[host] != namespace:
            if host.startswith("*"):
                return f"{host}, or a host that it covers, belongs to another namespace: name each host"
            return f"{host} belongs to another namespace, which has named it or a wildcard for it first"
        if authority is None and requested_issuer == AUTO and is_private_host(host):
            return f"{host} is a private name, which needs another Secret than the public names"
        return ""

    async def _issue_from_cluster_ca(
        self,
        key: SecretKey,
        hosts: frozenset[str],
        secret: core.Secret | None,
        current: CurrentCertificate | None,
        authority: HomeAuthority,
    ) -> plan.OrderPlan:
        """Signs a certificate with the cluster's CA, unless the Secret's current one is still good.

        A certificate that is not valid yet was signed while the clock was wrong, and is replaced too.
        """
        now = self._owner_records.now()
        if current and secret and current.hosts == hosts and secret.data.get("ca.crt") == authority.root:
            renewal = plan.renewal_time(current)
            if current.begins <= now < renewal:
                return plan.OrderPlan(next_at=renewal)
        private_key = new_key()
        chain = local_ca.site_certificate(sorted(hosts), private_key, authority.key, now)
        await self._write(
            key,
            certificate_secrets.secret_with_certificate(
                key, secret, CLUSTER, chain, private_key, authority.root
            ),
        )
        # Nothing is left to order. `order` is set only so that the caller keeps the old status until the
        # informer reports the written Secret.
        return plan.OrderPlan(order=tuple(hosts))

    async def _write(self, key: SecretKey, secret: core.Secret) -> None:
        """Creates or updates a Secret. Raises Conflict if it was created or changed since it was read."""
        try:
            if secret.metadata.resourceVersion:
                await self._writes.update(key, secret)
            else:
                await self._writes.create(key, secret)
        except AlreadyExists as error:
            raise Conflict(error.message) from None

    async def _order(self, key: SecretKey, hosts: frozenset[str]) -> plan.OrderPlan:
        """Plans an ACME order, and starts its task if the order is due."""
        assert self._orders is not None
        settings = self._orders.settings
        records = self._orders.records
        current = self._read(key)[1]
        if current is not None:
            current = current.covering(hosts)
        choice = self._zones.choose(key[0], hosts)
        wanted = WantedCertificate(
            *key,
            hosts,
            settings.directory,
            current,
            settings.is_limited,
            choice.zones,
            choice.why_no_zone,
            choice.denied_hosts,
        )
        self.wanted[key] = wanted
        # A running order may still fail with the old settings, so a retry waits for its end.
        if key in self._retried and key not in self._ordering:
            self._retried.discard(key)
            await self._orders.end_waits(wanted)
        decision = plan.plan_order(wanted, records, records.now())
        if decision.order and key not in self._ordering:
            self._ordering.add(key)
            name = "order/" + "/".join(key)
            self._tasks.start(name, partial(self._attempt, self._orders, key))
        return decision

    async def _attempt(self, orders: AcmeOrders, key: SecretKey) -> None:
        try:
            await orders.attempt(key)
        except ApiError as error:
            log.warning("an order is interrupted", secret="/".join(key), why=error)
            await asyncio.sleep(_POLL_SECONDS)
        self._ordering.remove(key)
        self.queue.add(key)

    async def store(self, key: SecretKey, issuer: str, chain: bytes, private_key: bytes) -> bool:
        """Writes an ACME certificate to its Secret. Returns False if it is no longer wanted there.

        Raises: ApiError.
        """
        await self._writes.wait_until_cached(key, self._secrets)
        secret, _, is_managed = self._read(key)
        if not is_managed or key not in self.wanted:
            return False
        await self._write(
            key, certificate_secrets.secret_with_certificate(key, secret, issuer, chain, private_key)
        )
        return True
