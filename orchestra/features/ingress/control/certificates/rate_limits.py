"""Let's Encrypt's rate limits, and the records in which the certificate controller persists its state.

Source: https://letsencrypt.org/docs/rate-limits/. Each limit is a token bucket, as it is at the ACME server
(the "authority"): it may be used up at once, and refills at a steady rate. ARI is the authority's way to
suggest when to renew (RFC 9773). All times are Unix times, in seconds.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.features.ingress.model.https import without_covered_hosts

if TYPE_CHECKING:
    from publicsuffixlist import PublicSuffixList

HOUR: Final = 3600
DAY: Final = 24 * HOUR
WEEK: Final = 7 * DAY


@dataclass(frozen=True, slots=True)
class StateRecord:
    """One persisted record. The field names appear in the stored JSON, so they must not change.

    `Records` maps a string to each record. The form of that string determines the record's type, and thereby
    which fields it uses:

    - a rate limit: `RateLimit.key`;
    - a wait, which is a back-off after a failure: "wait" for all orders, "wait/host/HOST" for one host, and
      "wait/order/HASH" for one set of hosts;
    - an unfinished order: "order/NAMESPACE/SECRET";
    - a certificate's renewal time: "renewal/ID", with the certificate's ID for ARI;
    - the owner of a host, which is the only namespace that may get certificates for it: "HOST";
    - the owning namespace of a wildcard host such as *.example.com: "issued/*.example.com". This record
      exists only once that namespace has been allowed a certificate for the wildcard;
    - a host that was validated with DNS-01: "dns-validated/HOST";
    - a TXT record of a DNS-01 challenge that has yet to be removed: a hash (see `dns01/solver.py`).
    """

    # When the record was written.
    since: int = 0
    # When the record expires, and may be deleted.
    keep: int = 0
    # Rate limit: the times at which tokens were taken, oldest first, at most `capacity` of them. `charge` may
    # have moved the first time forward, to account for older uses that it has dropped.
    uses: tuple[int, ...] = ()
    # Wait: its end. Renewal: when to renew. The record of a `duplicate_limit`: when a third of the lifetime
    # of the newest certificate for its hosts is over, or 0 if none was issued.
    until: int = 0
    # Wait: how many consecutive attempts have failed.
    failures: int = 0
    # Whether `until` comes from the authority: from Retry-After for a wait, and from ARI for a renewal.
    is_demanded: bool = False
    # Wait: the error. Order: its URL. Owner of a host: the namespace.
    text: str = ""
    # Order: its hosts. A host's wait: the IP addresses to which the host resolved when it failed. The wait
    # may end early if the host resolves to a new address.
    names: tuple[str, ...] = ()
    # Order: the certificate's private key, encrypted with the public key of the ACME account.
    key: str = ""

    def shifted(self, seconds: int) -> "StateRecord":
        """Returns the record with all its times shifted, for a clock that was set back."""
        return replace(
            self,
            since=self.since + seconds,
            keep=self.keep + seconds,
            uses=tuple(each + seconds for each in self.uses),
            until=self.until and self.until + seconds,
        )


Records = Mapping[str, StateRecord]
# None removes a record.
RecordChanges = dict[str, StateRecord | None]
EMPTY_RECORD: Final = StateRecord()


class RateLimit(NamedTuple):
    """A token bucket that holds `capacity` tokens, and gains as many within `seconds`."""

    # The key of its record.
    key: str
    capacity: int
    seconds: int
    # What is limited, for a message.
    what: str

    @property
    def refill_seconds(self) -> int:
        """How long the bucket takes to gain one token, rounded up."""
        return -(-self.seconds // self.capacity)


def host_set_hash(hosts: Iterable[str]) -> str:
    """Returns a short hash that identifies exactly this set of hosts."""
    return hashlib.sha256(" ".join(sorted(hosts)).encode()).hexdigest()[:32]


def validation_limit(host: str) -> RateLimit:
    """The limit of one host's failed validations. It applies to every order."""
    return RateLimit(f"validations/{host}", 5, HOUR, f"failed validations of {host} in an hour")


def duplicate_limit(hosts: Iterable[str]) -> RateLimit:
    """The limit of certificates for exactly the same hosts."""
    # The authority counts the names in the order, which leaves out the hosts that a wildcard matches.
    ordered_names = without_covered_hosts(tuple(hosts))
    return RateLimit(
        f"duplicates/{host_set_hash(ordered_names)}", 5, WEEK, "certificates for the same hosts in a week"
    )


def replacement_limit(hosts: Iterable[str]) -> RateLimit:
    """Orchestra's own limit of early renewals: ARI might ask to renew every new certificate at once,
    endlessly.
    """
    return RateLimit(
        f"replacements/{host_set_hash(hosts)}", 10, DAY, "early renewals of the same hosts in a day"
    )


def is_renewal(records: Records, hosts: Iterable[str]) -> bool:
    """Whether there was a certificate for exactly these hosts.

    Let's Encrypt then exempts an order from its limits of orders and of registered domains.
    """
    return records.get(duplicate_limit(hosts).key, EMPTY_RECORD).until > 0


def is_renewal_due(records: Records, hosts: Iterable[str], now: int) -> bool:
    """Whether the last certificate for exactly these hosts is at least a third through its lifetime.

    The caller may then order without checking `duplicate_limit`. That bucket gains a token every 34 hours,
    so it has gained one since: a third of the lifetime of any certificate from Let's Encrypt is longer.
    """
    return 0 < records.get(duplicate_limit(hosts).key, EMPTY_RECORD).until <= now


def order_limits(namespace: str) -> list[RateLimit]:
    """The limits of orders. The second is Orchestra's own, so that one namespace cannot use up the first."""
    return [
        RateLimit("orders", 300, 3 * HOUR, "orders in three hours"),
        RateLimit(f"orders/{namespace}", 100, 3 * HOUR, "orders of one namespace in three hours"),
    ]


@cache
def _public_suffixes() -> "PublicSuffixList":
    """Parses the copy of the Public Suffix List that the library ships. It never uses the network."""
    from publicsuffixlist import PublicSuffixList

    # The list has Unicode rules. Converting them all to Punycode is slow, so hosts are converted to Unicode.
    return PublicSuffixList(accept_encoded_idn=False)


def _in_unicode(label: str) -> str:
    if label.startswith("xn--"):
        with suppress(UnicodeError):
            return label.removeprefix("xn--").encode().decode("punycode") or label
    return label


def registered_domain(host: str) -> str:
    """Returns a host's public suffix with one more label, such as example.co.uk or mine.duckdns.org.

    Like Let's Encrypt, it also uses the "private" section of the Public Suffix List, which has suffixes such
    as duckdns.org. A host that is itself a public suffix is returned unchanged.
    """
    labels = host.split(".")
    registered = _public_suffixes().privatesuffix(".".join(map(_in_unicode, labels)))
    return host if registered is None else ".".join(labels[-registered.count(".") - 1 :])


def domain_limits(hosts: Iterable[str]) -> list[RateLimit]:
    """The limits of certificates for the hosts' registered domains."""
    domains = sorted(set(map(registered_domain, hosts)))
    return [
        RateLimit(f"domains/{each}", 50, WEEK, f"new certificates below {each} in a week") for each in domains
    ]


def free_at(records: Records, limit: RateLimit) -> int:
    """Returns from when the limit allows one more use, or 0 if fewer than `capacity` uses are recorded."""
    uses = records.get(limit.key, EMPTY_RECORD).uses
    if len(uses) < limit.capacity:
        return 0
    # When the bucket will be full again.
    full_at = 0
    for use in uses:
        full_at = max(full_at, use) + limit.refill_seconds
    # The bucket has its first token when only `capacity - 1` refills remain. Add one second as a margin.
    return full_at - (limit.capacity - 1) * limit.refill_seconds + 1


def charge(records: Records, limits: Sequence[RateLimit], now: int) -> RecordChanges:
    """Returns the changes that take one token from each limit."""
    changes: RecordChanges = {}
    for limit in limits:
        before = records.get(limit.key, EMPTY_RECORD)
        uses = (*before.uses, now)
        while len(uses) > limit.capacity:
            # The record drops its oldest use. If that use's token was not yet refilled at the next use, the
            # next use is moved to the time of that refill, so that `free_at` still counts the wait.
            oldest = min(max(uses[1], uses[0] + limit.refill_seconds), now)
            uses = (oldest, *uses[2:])
        changes[limit.key] = replace(before, since=now, keep=max(before.keep, now + limit.seconds), uses=uses)
    return changes


def refund(records: Records, limits: Sequence[RateLimit], at: int) -> RecordChanges:
    """Returns the changes that undo the use of each limit at the time `at`, because it was not needed."""
    changes: RecordChanges = {}
    for limit in limits:
        before = records.get(limit.key, EMPTY_RECORD)
        if at in before.uses:
            index = before.uses.index(at)
            uses = before.uses[:index] + before.uses[index + 1 :]
            changes[limit.key] = replace(before, uses=uses) if uses or before.until else None
    return changes
