"""Decides, without I/O, when a TLS Secret needs an ACME order, for which hosts, and what to record about it.

The `record_*` functions return the changes to store, in which None deletes a record. A "wait" is the record
of a back-off after a failure. The authority is the ACME server. All times are Unix times, and all durations
are seconds.

An order is charged to every rate limit that may apply before the authority is contacted. When it ends, the
charges that did not apply are refunded. If the leader crashes in between, the records may thus show more
usage than the authority has counted, but never less.

A renewal is "due" once the newest certificate for a set of hosts is a third into its lifetime. By then Let's
Encrypt allows another duplicate, so `validation_limit` is the only rate limit that can delay such a renewal.
The time at which it becomes due is stored as the `until` of the record of `duplicate_limit`.
"""

import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final, NamedTuple

from orchestra.features.ingress.control.certificates import rate_limits
from orchestra.features.ingress.control.certificates.rate_limits import (
    DAY,
    EMPTY_RECORD,
    HOUR,
    WEEK,
    RecordChanges,
    Records,
    StateRecord,
)
from orchestra.features.ingress.model.dns01.dns_zones import DnsZone
from orchestra.features.ingress.model.https import is_covered_by_wildcard

# The key of the wait that applies to all orders.
AUTHORITY_WAIT_KEY: Final = "wait"
# The back-off after each consecutive failure of a host. It grows to a day, because Let's Encrypt blocks
# orders for a host after many consecutive failures, but never for one that fails only once a day.
_HOST_WAITS: Final = (30, 120, 480, HOUR, 2 * HOUR, 4 * HOUR, 8 * HOUR, 16 * HOUR, DAY)
# The same for a host whose name the leader cannot resolve. It is still tried, because the authority uses
# other DNS servers.
_UNRESOLVED_WAITS: Final = (30, 480, 2 * HOUR, 8 * HOUR, DAY)
# The same for failures that no host has caused.
_OTHER_WAITS: Final = (5, 10, 20, 40, 80, 160, 320, 640, 1280, HOUR)
# After this many consecutive failures, `end_waits` no longer shortens a wait.
_EARLY_RETRY_FAILURES_MAX: Final = 100
_RETRY_AFTER_MAX: Final = WEEK
# The longest time for which a public CA may reuse the validation of a host. Let's Encrypt does for a month.
_VALIDATION_REUSE_SECONDS: Final = 398 * DAY


class CurrentCertificate(NamedTuple):
    """The certificate that a Secret currently has."""

    hosts: frozenset[str]
    # The URL of an ACME directory, "cluster" for the cluster's own CA, or "" if a user has supplied it.
    issuer: str
    # Its notBefore and notAfter.
    begins: int
    expires: int
    # Its ID for ARI (RFC 9773, §4.1).
    id: str

    @property
    def lifetime(self) -> int:
        """In seconds."""
        return max(self.expires - self.begins, 0)

    def covering(self, hosts: Iterable[str]) -> "CurrentCertificate":
        """Returns the certificate as if it also named each of `hosts` that one of its wildcards matches."""
        return self._replace(
            hosts=self.hosts | {it for it in hosts if is_covered_by_wildcard(it, self.hosts)}
        )


class WantedCertificate(NamedTuple):
    """A Secret that needs a certificate from an ACME server."""

    namespace: str
    secret: str
    hosts: frozenset[str]
    # The URL of the ACME directory.
    issuer: str
    current: CurrentCertificate | None
    # False (`--acme-unlimited`) if the authority has no rate limits for orders and certificates.
    is_limited: bool = True
    # The zone of each host that is validated with DNS-01. The other hosts use HTTP-01.
    zones: Mapping[str, DnsZone] = MappingProxyType({})
    # For each of those other hosts, why it cannot use DNS-01.
    why_no_zone: Mapping[str, str] = MappingProxyType({})
    # The hosts that are in a zone which the namespace may not use.
    denied_hosts: Sequence[str] = ()

    @property
    def order_key(self) -> str:
        """The key of the record of its unfinished order."""
        return f"order/{self.namespace}/{self.secret}"


class OrderPlan(NamedTuple):
    # The hosts to order now. If it is empty, no order is placed.
    order: tuple[str, ...] = ()
    # If no order is placed: when to plan again.
    next_at: int = 0
    # Why the order is delayed, or why hosts are left out.
    problems: Sequence[str] = ()


def host_wait_key(host: str) -> str:
    """Returns the key of the wait after a host's validation has failed."""
    return f"wait/host/{host}"


def order_wait_key(wanted: WantedCertificate) -> str:
    """Returns the key of the wait after an order has failed for another reason."""
    return f"wait/order/{rate_limits.host_set_hash(wanted.hosts)}"


def _dns_validation_key(host: str) -> str:
    return f"dns-validated/{host}"


def renewal_key(current: CurrentCertificate) -> str:
    return f"renewal/{current.id}"


def renewal_time(current: CurrentCertificate, window: tuple[int, int] | None = None) -> int:
    """Returns when to renew: within ARI's `window`, or else shortly before 2/3 of the lifetime.

    The point in the window is pseudo-random, but stays the same when the leader changes. Like the
    certificate's dates, it is a time on the authority's clock, which may differ from the local clock.
    """
    two_thirds = current.expires - current.lifetime // 3
    start, end = window or (two_thirds - current.lifetime // 20, two_thirds)
    # If the window spans the middle of the certificate's lifetime, only the part after the middle is used.
    middle = current.begins + current.lifetime // 2
    if start < middle < end:
        start = middle
    point = start + (end - start) * zlib.crc32(current.id.encode()) // 2**32
    # Whatever the window, renew while at least a tenth of the lifetime is left.
    return min(point, current.expires - current.lifetime // 10)


def record_renewal_time(
    records: Records, current: CurrentCertificate, window: tuple[int, int] | None, clock_skew: int, now: int
) -> RecordChanges:
    """Records a certificate's renewal time by the local clock, unless it has hardly changed.

    clock_skew: how many seconds the local clock is ahead of the authority's.
    """
    until = renewal_time(current, window) + clock_skew
    is_suggested = window is not None
    recorded = records.get(renewal_key(current))
    if recorded is not None and recorded.is_demanded == is_suggested:
        is_close = abs(recorded.until - until) <= current.lifetime // 100 + 1
        # A small change is still recorded if it means that the time to renew has now arrived.
        if is_close and (recorded.until <= now or until > now):
            return {}
    record = StateRecord(
        since=now, keep=current.expires + clock_skew + DAY, until=until, is_demanded=is_suggested
    )
    return {renewal_key(current): record}


def replaced_certificate(wanted: WantedCertificate, hosts: Sequence[str]) -> CurrentCertificate | None:
    """Returns the certificate for an order's `replaces`. RFC 9773, §5, requires that they share a host."""
    current = wanted.current
    if (
        current is not None
        and current.id
        and current.issuer == wanted.issuer
        and not current.hosts.isdisjoint(hosts)
    ):
        return current
    return None


def _renewal_requested_at(wanted: WantedCertificate, hosts: Sequence[str], records: Records) -> int:
    """Returns from when an order counts as a renewal that the authority has requested through ARI, or 0.

    Let's Encrypt exempts such an order from its rate limits.
    """
    current = replaced_certificate(wanted, hosts)
    renewal = records.get(renewal_key(current), EMPTY_RECORD) if current is not None else EMPTY_RECORD
    return max(renewal.until, renewal.since) if renewal.is_demanded else 0


def _is_overridden(wait: StateRecord, requested_at: int) -> bool:
    """Whether an order's wait comes from a Retry-After, and ARI has requested a renewal since it began.

    The authority's newer instruction wins, so the wait then ends at `requested_at` at the latest.
    """
    return wait.is_demanded and wait.since < requested_at


def _issuing_limits(
    wanted: WantedCertificate, hosts: Sequence[str], records: Records, now: int
) -> list[rate_limits.RateLimit]:
    """Returns the rate limits that apply now to an order for these hosts."""
    if not wanted.is_limited or rate_limits.is_renewal_due(records, hosts, now):
        return []
    if 0 < _renewal_requested_at(wanted, hosts, records) <= now:
        return [rate_limits.replacement_limit(hosts)]
    # There has been a certificate for exactly these hosts, which exempts the order from the other limits.
    if rate_limits.is_renewal(records, hosts):
        return [rate_limits.duplicate_limit(hosts)]
    return [
        *rate_limits.order_limits(wanted.namespace),
        *rate_limits.domain_limits(hosts),
        rate_limits.duplicate_limit(hosts),
    ]


def _new_order_waits(
    wanted: WantedCertificate, hosts: Sequence[str], records: Records, now: int
) -> list[tuple[int, str]]:
    """Returns (end, reason) for each wait that delays a new order.

    An exhausted rate limit counts as a wait too. It ends early if the renewal becomes due, or ARI's renewal
    time arrives, because the limit then no longer applies.
    """
    requested_at = _renewal_requested_at(wanted, hosts, records)
    due_at = records.get(rate_limits.duplicate_limit(hosts).key, EMPTY_RECORD).until
    exemptions = [at for at in (requested_at, due_at) if at > now]
    waits = _waits(records, [AUTHORITY_WAIT_KEY], ())
    for at, why in _waits(records, (), _issuing_limits(wanted, hosts, records, now)):
        waits.append((min([at, *exemptions]), why))
    wait = records.get(order_wait_key(wanted))
    if wait is not None:
        at = min(wait.until, requested_at) if _is_overridden(wait, requested_at) else wait.until
        waits.append((at, wait.text))
    return waits


def _waits(
    records: Records, keys: Sequence[str], limits: Sequence[rate_limits.RateLimit]
) -> list[tuple[int, str]]:
    """Returns (end, reason) for the waits with these keys and for exhausted limits. An end may be past."""
    waits = [(records[key].until, records[key].text) for key in keys if key in records]
    for limit in limits:
        if at := rate_limits.free_at(records, limit):
            waits.append((at, f"the limit of {limit.capacity} {limit.what} is reached"))
    return waits


def plan_order(wanted: WantedCertificate, records: Records, now: int) -> OrderPlan:
    """Decides what to do for a Secret now.

    A host that is backing off after a failure is left out, so that the other hosts get and keep their
    certificate. But if the current certificate has that host, the order is postponed instead, until only a
    tenth of that certificate's lifetime is left.
    """
    unfinished = records.get(wanted.order_key)
    current = wanted.current
    waits = _waits(records, (AUTHORITY_WAIT_KEY, order_wait_key(wanted)), ())
    hosts = unfinished.names if unfinished else ()
    # When each host that is left out may be tried again.
    retry_times = []
    problems = []
    # An unfinished order is resumed if all its hosts are still wanted. Otherwise a new one is planned.
    if not hosts or not wanted.hosts.issuperset(hosts):
        ready = set(wanted.hosts)
        for host in sorted(wanted.hosts):
            host_waits = _waits(records, [host_wait_key(host)], [rate_limits.validation_limit(host)])
            active = [(end, why) for end, why in host_waits if end > now]
            if active:
                ready.remove(host)
                retry_times.append(max(active)[0])
                problems.append(
                    records[host_wait_key(host)].text if host_wait_key(host) in records else active[0][1]
                )
        if current is not None:
            renewal = records.get(renewal_key(current), EMPTY_RECORD).until or renewal_time(current)
            needs_no_renewal = now < renewal and current.issuer == wanted.issuer
            if needs_no_renewal and current.hosts == wanted.hosts:
                return OrderPlan(next_at=renewal)
            # The certificate lacks only hosts that cannot be ordered now.
            if needs_no_renewal and ready <= current.hosts <= wanted.hosts:
                return OrderPlan(next_at=min([renewal, *retry_times]), problems=problems)
            drop_hosts_at = current.expires - current.lifetime // 10
            if (current.hosts & wanted.hosts) - ready and now < drop_hosts_at:
                return OrderPlan(next_at=min([drop_hosts_at, *retry_times]), problems=problems)
        if not ready:
            return OrderPlan(next_at=min(retry_times), problems=problems)
        hosts = tuple(sorted(ready))
        waits = _new_order_waits(wanted, hosts, records, now)
    if waits:
        end, why = max(waits)
        if end > now:
            return OrderPlan(next_at=end, problems=[why, *problems])
    return OrderPlan(hosts, problems=problems)


def has_failed(wanted: WantedCertificate, records: Records) -> bool:
    """Whether the last attempt for the Secret, or for one of its hosts, has failed."""
    return order_wait_key(wanted) in records or any(host_wait_key(host) in records for host in wanted.hosts)


def record_order_start(
    wanted: WantedCertificate, hosts: Sequence[str], private_key: str, records: Records, now: int
) -> RecordChanges:
    """Records a new order with its encrypted `private_key`, and charges every rate limit that may apply."""
    unique_limits = dict.fromkeys(
        (*_issuing_limits(wanted, hosts, records, now), rate_limits.duplicate_limit(hosts))
    )
    changes = rate_limits.charge(records, [*unique_limits, *map(rate_limits.validation_limit, hosts)], now)
    if _is_overridden(
        records.get(order_wait_key(wanted), EMPTY_RECORD), _renewal_requested_at(wanted, hosts, records)
    ):
        changes[order_wait_key(wanted)] = None
    order = StateRecord(since=now, keep=now + WEEK, names=tuple(hosts), key=private_key)
    return changes | {wanted.order_key: order}


def record_dns_validation(hosts: Iterable[str], now: int) -> RecordChanges:
    """Records that hosts are about to be validated with DNS-01, for `hosts_denied_dns`."""
    record = StateRecord(since=now, keep=now + _VALIDATION_REUSE_SECONDS)
    return {_dns_validation_key(host): record for host in hosts if not host.startswith("*.")}


def hosts_denied_dns(wanted: WantedCertificate, records: Records) -> list[str]:
    """Returns the hosts for which the order must not rely on an earlier validation with DNS-01.

    All namespaces share one account, whose validations the authority reuses. They outlast the removal of
    the zone, so the hosts that the cluster has validated through a former zone count too.
    """
    return [
        host
        for host in sorted(wanted.hosts.difference(wanted.zones))
        if host in wanted.denied_hosts or _dns_validation_key(host) in records
    ]


def record_issued(
    wanted: WantedCertificate, current: CurrentCertificate, records: Records, now: int
) -> RecordChanges:
    """Records that an order has ended with the certificate `current`, and refunds `validation_limit`.

    That certificate must already be stored in the Secret.
    """
    order = records[wanted.order_key]
    changes = rate_limits.refund(records, list(map(rate_limits.validation_limit, order.names)), order.since)
    key = rate_limits.duplicate_limit(order.names).key
    keep = now + max(current.lifetime, WEEK)
    changes[key] = replace(
        records.get(key, EMPTY_RECORD), since=now, keep=keep, until=now + current.lifetime // 3 + 1
    )
    obsolete_keys = (wanted.order_key, order_wait_key(wanted), *map(host_wait_key, order.names))
    return changes | dict.fromkeys(each for each in obsolete_keys if each in records)


def _next_wait(
    before: StateRecord, steps: Sequence[int], why: str, now: int, longest: int = DAY
) -> StateRecord:
    """Returns the wait after one more failure. `steps` has the duration for each consecutive failure."""
    seconds = min(steps[min(before.failures, len(steps) - 1)], longest)
    until = now + seconds
    return StateRecord(since=now, keep=until + WEEK, until=until, failures=before.failures + 1, text=why)


def record_order_failure(
    wanted: WantedCertificate,
    failed: Mapping[str, tuple[str, Sequence[str]]],
    records: Records,
    now: int,
    *,
    was_validated: bool = True,
) -> RecordChanges:
    """Records the end of an order without a certificate, and refunds the rate limits that it has not used.

    failed: the error and the DNS addresses of each host that has caused the failure.
    was_validated: False if the authority was not asked to validate these hosts, and so counts no failure.
    """
    order = records[wanted.order_key]
    current = wanted.current
    unused = [
        rate_limits.validation_limit(host) for host in order.names if host not in failed or not was_validated
    ]
    unused += [rate_limits.duplicate_limit(order.names), *rate_limits.domain_limits(order.names)]
    changes = rate_limits.refund(records, unused, order.since) | {wanted.order_key: None}
    for host, (why, addresses) in failed.items():
        # If the current certificate has this host, the back-off is capped at about a twentieth of its
        # lifetime, so that the renewal is tried several times before it expires.
        is_urgent = current is not None and host in current.hosts and now < current.expires
        longest = min(max(current.lifetime // 20, _HOST_WAITS[0]), DAY) if current and is_urgent else DAY
        steps = _HOST_WAITS if addresses or host in wanted.zones else _UNRESOLVED_WAITS
        wait = _next_wait(records.get(host_wait_key(host), EMPTY_RECORD), steps, why, now, longest)
        changes[host_wait_key(host)] = replace(wait, names=tuple(addresses))
        if not was_validated:
            continue
        # The authority counts the failure now, so move the charge from the order's start to the current time.
        limit = rate_limits.validation_limit(host)
        refunded = rate_limits.refund(records, [limit], order.since).get(limit.key, records.get(limit.key))
        changes |= rate_limits.charge({limit.key: refunded or EMPTY_RECORD}, [limit], now)
    return changes


def record_delay(key: str, why: str, retry_after: int, records: Records, now: int) -> RecordChanges:
    """Records a failure that no host has caused. `retry_after` is the authority's Retry-After, or 0."""
    wait = _next_wait(records.get(key, EMPTY_RECORD), _OTHER_WAITS, why, now)
    if retry_after:
        until = max(wait.until, now + min(retry_after, _RETRY_AFTER_MAX) + 1)
        wait = replace(wait, until=until, keep=until + WEEK, is_demanded=True)
    return {key: wait}


def end_waits(keys: Sequence[str], records: Records, now: int) -> RecordChanges:
    """Ends the waits with these keys now. Rate limits, and a Retry-After of the authority, still apply."""
    changes: RecordChanges = {}
    for key in keys:
        wait = records.get(key)
        if wait and wait.until > now and not wait.is_demanded and wait.failures < _EARLY_RETRY_FAILURES_MAX:
            changes[key] = replace(wait, until=now)
    return changes
