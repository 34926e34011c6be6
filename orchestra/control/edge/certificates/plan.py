"""Decides when a Secret needs an ACME order, for which hosts, and what the ledger notes of each attempt.

An attempt uses its limits before the authority hears of it, and returns what it has not needed. So a leader
that dies has counted too much, never too little.
"""

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.control.edge.certificates import rate_limits
from orchestra.control.edge.certificates.rate_limits import DAY, HOUR, NOTHING, WEEK, Changes, Record, Records

# The key of the wait that holds for all orders.
AUTHORITY_WAIT: Final = "wait"
# The waits after each failure in a row. Let's Encrypt never pauses a host that fails once a day.
_HOST_WAITS: Final = (30, 120, 480, HOUR, 2 * HOUR, 4 * HOUR, 8 * HOUR, 16 * HOUR, DAY)
# For a host that has no address as the leader sees it. The authority's DNS may know better.
_UNRESOLVED_WAITS: Final = (30, 480, 2 * HOUR, 8 * HOUR, DAY)
_OTHER_WAITS: Final = (5, 10, 20, 40, 80, 160, 320, 640, 1280, HOUR)
# After so many failures in a row, nothing ends a wait early.
_HURRIED_FAILURES_MAX: Final = 100
_RETRY_AFTER_MAX: Final = WEEK


class Held(NamedTuple):
    """The certificate that a Secret has."""

    hosts: frozenset[str]
    issuer: str
    begins: int
    expires: int
    # Its name in RFC 9773, §4.1. It is "" if it has none.
    id: str

    @property
    def life(self) -> int:
        """How long it is valid."""
        return max(self.expires - self.begins, 0)


class Wanted(NamedTuple):
    """A Secret that is to have a certificate from an ACME directory."""

    namespace: str
    secret: str
    hosts: frozenset[str]
    issuer: str
    held: Held | None
    # False for an authority that has no limits of orders and certificates.
    is_limited: bool = True

    @property
    def order_key(self) -> str:
        """The key of its unfinished order."""
        return f"order/{self.namespace}/{self.secret}"


class Plan(NamedTuple):
    """The hosts to order now. Without any, `at` is when to look again."""

    order: tuple[str, ...] = ()
    at: int = 0
    problems: Sequence[str] = ()


def host_wait(host: str) -> str:
    """The key of the wait after a host's validation has failed."""
    return f"wait/host/{host}"


def order_wait(wanted: Wanted) -> str:
    """The key of the wait after an order has failed for another reason."""
    return f"wait/order/{rate_limits.set_name(wanted.hosts)}"


def renewal_key(held: Held) -> str:
    """The key of a certificate's time of renewal."""
    return f"renewal/{held.id}"


def renewal_time(held: Held, window: tuple[int, int] | None = None) -> int:
    """When to renew, by the issuer's clock: in the window that it suggests, or by two thirds of the life.

    The point in the window is random, but the same at every master.
    """
    third = held.expires - held.life // 3
    start, end = window or (third - held.life // 20, third)
    # A wide window, as for a short-lived certificate, is used only from the middle of the life on.
    middle = held.begins + held.life // 2
    if start < middle < end:
        start = middle
    point = start + (end - start) * zlib.crc32(held.id.encode()) // 2**32
    return min(point, held.expires - held.life // 10)


def timed(records: Records, held: Held, window: tuple[int, int] | None, ahead: int, now: int) -> Changes:
    """Notes a certificate's renewal by our clock, which is `ahead` of the authority's, if that is news."""
    until = renewal_time(held, window) + ahead
    is_suggested = window is not None
    noted = records.get(renewal_key(held))
    if noted is not None and noted.is_demanded == is_suggested:
        is_close = abs(noted.until - until) <= held.life // 100 + 1
        if is_close and (noted.until <= now or until > now):
            return {}
    record = Record(since=now, keep=held.expires + ahead + DAY, until=until, is_demanded=is_suggested)
    return {renewal_key(held): record}


def replaced(wanted: Wanted, hosts: Sequence[str]) -> Held | None:
    """The certificate that an order names in `replaces`. RFC 9773, §5, requires that they share a host."""
    held = wanted.held
    if held is not None and held.id and held.issuer == wanted.issuer and not held.hosts.isdisjoint(hosts):
        return held
    return None


def _requested_at(wanted: Wanted, hosts: Sequence[str], records: Records) -> int:
    """From when an order is a renewal that the authority requests through ARI, or 0.

    Let's Encrypt exempts such an order from its rate limits.
    """
    held = replaced(wanted, hosts)
    renewal = records.get(renewal_key(held), NOTHING) if held is not None else NOTHING
    return max(renewal.until, renewal.since) if renewal.is_demanded else 0


def _is_lifted(wait: Record, requested_at: int) -> bool:
    """Whether an order's wait is a Retry-After that the authority's later request for a renewal overrides."""
    return wait.is_demanded and wait.since < requested_at


def _issuing_limits(
    wanted: Wanted, hosts: Sequence[str], records: Records, now: int
) -> list[rate_limits.Limit]:
    """The limits that an order for these hosts has to keep to now."""
    if not wanted.is_limited or rate_limits.is_due(records, hosts, now):
        return []
    if 0 < _requested_at(wanted, hosts, records) <= now:
        return [rate_limits.replacements(hosts)]
    if rate_limits.is_renewal(records, hosts):
        return [rate_limits.duplicates(hosts)]
    return [
        *rate_limits.of_orders(wanted.namespace),
        *rate_limits.of_domains(hosts),
        rate_limits.duplicates(hosts),
    ]


def _new_order_waits(
    wanted: Wanted, hosts: Sequence[str], records: Records, now: int
) -> list[tuple[int, str]]:
    """The waits that hold up a new order. One ends early if the order becomes exempt from it before."""
    requested_at = _requested_at(wanted, hosts, records)
    due_at = records.get(rate_limits.duplicates(hosts).key, NOTHING).until
    exemptions = [at for at in (requested_at, due_at) if at > now]
    waits = _waits(records, [AUTHORITY_WAIT], ())
    for at, why in _waits(records, (), _issuing_limits(wanted, hosts, records, now)):
        waits.append((min([at, *exemptions]), why))
    wait = records.get(order_wait(wanted))
    if wait is not None:
        at = min(wait.until, requested_at) if _is_lifted(wait, requested_at) else wait.until
        waits.append((at, wait.text))
    return waits


def _waits(
    records: Records, keys: Sequence[str], its_limits: Sequence[rate_limits.Limit]
) -> list[tuple[int, str]]:
    """The end and the reason of each wait that there is or was."""
    waits = [(records[key].until, records[key].text) for key in keys if key in records]
    for limit in its_limits:
        if at := rate_limits.free_at(records, limit):
            waits.append((at, f"the limit of {limit.most} {limit.what} is reached"))
    return waits


def plan(wanted: Wanted, records: Records, now: int) -> Plan:
    """What to do for a Secret now.

    A host that waits after a failure is left out, so that the others get and keep their certificate. But it
    leaves a certificate that it is already in only when that is about to expire.
    """
    begun = records.get(wanted.order_key)
    held = wanted.held
    waits = _waits(records, (AUTHORITY_WAIT, order_wait(wanted)), ())
    hosts = begun.names if begun else ()
    later = []
    problems = []
    if not hosts or not wanted.hosts.issuperset(hosts):
        ready = set(wanted.hosts)
        for host in sorted(wanted.hosts):
            its = [
                w for w in _waits(records, [host_wait(host)], [rate_limits.validations(host)]) if w[0] > now
            ]
            if its:
                ready.remove(host)
                later.append(max(its)[0])
                problems.append(records[host_wait(host)].text if host_wait(host) in records else its[0][1])
        if held is not None:
            renewal = records.get(renewal_key(held), NOTHING).until or renewal_time(held)
            is_current = now < renewal and held.issuer == wanted.issuer
            if is_current and held.hosts == wanted.hosts:
                return Plan(at=renewal)
            if is_current and ready <= held.hosts <= wanted.hosts:
                return Plan(at=min([renewal, *later]), problems=problems)
            last_call = held.expires - held.life // 10
            if (held.hosts & wanted.hosts) - ready and now < last_call:
                return Plan(at=min([last_call, *later]), problems=problems)
        if not ready:
            return Plan(at=min(later), problems=problems)
        hosts = tuple(sorted(ready))
        waits = _new_order_waits(wanted, hosts, records, now)
    if waits and (longest := max(waits))[0] > now:
        return Plan(at=longest[0], problems=[longest[1], *problems])
    return Plan(hosts, problems=problems)


def has_failed(wanted: Wanted, records: Records) -> bool:
    """Whether the last attempt for the Secret, or for one of its hosts, has failed."""
    return order_wait(wanted) in records or any(host_wait(host) in records for host in wanted.hosts)


def begun(wanted: Wanted, hosts: Sequence[str], key: str, records: Records, now: int) -> Changes:
    """Notes a new order, and uses all limits that it may need."""
    needed = dict.fromkeys((*_issuing_limits(wanted, hosts, records, now), rate_limits.duplicates(hosts)))
    changes = rate_limits.used(records, [*needed, *map(rate_limits.validations, hosts)], now)
    if _is_lifted(records.get(order_wait(wanted), NOTHING), _requested_at(wanted, hosts, records)):
        changes[order_wait(wanted)] = None
    return changes | {wanted.order_key: Record(since=now, keep=now + WEEK, names=tuple(hosts), key=key)}


def issued(wanted: Wanted, held: Held, records: Records, now: int) -> Changes:
    """Ends an order whose certificate is in the Secret."""
    order = records[wanted.order_key]
    changes = rate_limits.returned(records, list(map(rate_limits.validations, order.names)), order.since)
    key = rate_limits.duplicates(order.names).key
    keep = now + max(held.life, WEEK)
    changes[key] = replace(records.get(key, NOTHING), since=now, keep=keep, until=now + held.life // 3 + 1)
    over = (wanted.order_key, order_wait(wanted), *map(host_wait, order.names))
    return changes | dict.fromkeys(each for each in over if each in records)


def _wait(before: Record, steps: Sequence[int], why: str, now: int, longest: int = DAY) -> Record:
    seconds = min(steps[min(before.failures, len(steps) - 1)], longest)
    return Record(now, now + seconds + WEEK, until=now + seconds, failures=before.failures + 1, text=why)


def given_up(
    wanted: Wanted, failed: Mapping[str, tuple[str, Sequence[str]]], records: Records, now: int
) -> Changes:
    """Ends an order that has issued nothing. failed: the error and the addresses of each host to blame."""
    order = records[wanted.order_key]
    held = wanted.held
    unused = [rate_limits.validations(host) for host in order.names if host not in failed]
    unused += [rate_limits.duplicates(order.names), *rate_limits.of_domains(order.names)]
    changes = rate_limits.returned(records, unused, order.since) | {wanted.order_key: None}
    for host, (why, addresses) in failed.items():
        # A short-lived certificate gets several attempts before its end too.
        is_urgent = held is not None and host in held.hosts and now < held.expires
        longest = min(max(held.life // 20, _HOST_WAITS[0]), DAY) if held and is_urgent else DAY
        steps = _HOST_WAITS if addresses else _UNRESOLVED_WAITS
        wait = _wait(records.get(host_wait(host), NOTHING), steps, why, now, longest)
        changes[host_wait(host)] = replace(wait, names=tuple(addresses))
        # The authority counts the failure now, not when the order began.
        limit = rate_limits.validations(host)
        left = rate_limits.returned(records, [limit], order.since).get(limit.key, records.get(limit.key))
        changes |= rate_limits.used({limit.key: left or NOTHING}, [limit], now)
    return changes


def delayed(key: str, why: str, retry_after: int, records: Records, now: int) -> Changes:
    """Notes a failure that is no host's. retry_after: the seconds that the authority demands, or 0."""
    wait = _wait(records.get(key, NOTHING), _OTHER_WAITS, why, now)
    if retry_after:
        until = max(wait.until, now + min(retry_after, _RETRY_AFTER_MAX) + 1)
        wait = replace(wait, until=until, keep=until + WEEK, is_demanded=True)
    return {key: wait}


def hurried(keys: Sequence[str], records: Records, now: int) -> Changes:
    """Ends the waits that are our own. The limits, and what the authority has demanded, still hold."""
    return {
        key: replace(wait, until=now)
        for key in keys
        if (wait := records.get(key)) is not None
        and wait.until > now
        and not wait.is_demanded
        and wait.failures < _HURRIED_FAILURES_MAX
    }
