"""The records of the ledger, and Let's Encrypt's rate limits over them.

Source: https://letsencrypt.org/docs/rate-limits/. Each limit is a token bucket, as it is at the authority:
it may be used up at once, and refills at a steady rate. `plan.py` calls this module. All times are Unix
times, in seconds.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.base.records import dataclass

if TYPE_CHECKING:
    from publicsuffixlist import PublicSuffixList

HOUR: Final = 3600
DAY: Final = 24 * HOUR
WEEK: Final = 7 * DAY


@dataclass(frozen=True, slots=True)
class Record:
    """One entry of the ledger. Its key says which fields it uses."""

    # When it was written, and when it may be forgotten.
    since: int = 0
    keep: int = 0
    # Of a limit: when each of the last units was used. The first entry also stands for all earlier uses.
    uses: tuple[int, ...] = ()
    # Of a wait: its end. Of a certificate: its renewal. Of a set of hosts: see `is_due`.
    until: int = 0
    # Of a wait: how many attempts in a row have failed.
    failures: int = 0
    # Whether `until` comes from the authority: from Retry-After for a wait, and from ARI for a certificate.
    is_demanded: bool = False
    # Of a wait: the error. Of an order: its URL. Of a host that several namespaces name: its holder.
    text: str = ""
    # Of an order: its hosts. Of a host's wait: the addresses that it had.
    names: tuple[str, ...] = ()
    # Of an order: the certificate's key, encrypted for the account's key.
    key: str = ""

    def moved(self, seconds: int) -> "Record":
        """The same record with all its times moved, for a clock that was set back."""
        return replace(
            self,
            since=self.since + seconds,
            keep=self.keep + seconds,
            uses=tuple(each + seconds for each in self.uses),
            until=self.until and self.until + seconds,
        )


Records = Mapping[str, Record]
# None removes a record.
Changes = dict[str, Record | None]
NOTHING: Final = Record()


class Limit(NamedTuple):
    """A token bucket that holds `most` tokens, and gains as many within `seconds`."""

    key: str
    most: int
    seconds: int
    # What is limited, for a message.
    what: str

    @property
    def refill_seconds(self) -> int:
        """How long the bucket takes to gain one token."""
        return -(-self.seconds // self.most)


def set_name(hosts: Iterable[str]) -> str:
    """A short name for exactly these hosts."""
    return hashlib.sha256(" ".join(sorted(hosts)).encode()).hexdigest()[:32]


def validations(host: str) -> Limit:
    """The limit of failed validations."""
    return Limit(f"validations/{host}", 5, HOUR, f"failed validations of {host} in an hour")


def duplicates(hosts: Iterable[str]) -> Limit:
    """The limit of certificates for exactly the same hosts."""
    return Limit(f"duplicates/{set_name(hosts)}", 5, WEEK, "certificates for the same hosts in a week")


def replacements(hosts: Iterable[str]) -> Limit:
    """Our own limit of early renewals through ARI. It ends the loop if the authority always asks for one."""
    return Limit(f"replacements/{set_name(hosts)}", 10, DAY, "early renewals of the same hosts in a day")


def is_renewal(records: Records, hosts: Iterable[str]) -> bool:
    """Whether there was a certificate for exactly these hosts.

    Let's Encrypt then exempts an order from its limits of orders and of registered domains.
    """
    return records.get(duplicates(hosts).key, NOTHING).until > 0


def is_due(records: Records, hosts: Iterable[str], now: int) -> bool:
    """Whether the last certificate for exactly these hosts has had a third of its life.

    By then Let's Encrypt has refilled a token of `duplicates`, also for its shortest-lived certificates.
    """
    return 0 < records.get(duplicates(hosts).key, NOTHING).until <= now


def of_orders(namespace: str) -> list[Limit]:
    """The limits of orders. The second is our own, so that one namespace cannot use up the first."""
    return [
        Limit("orders", 300, 3 * HOUR, "orders in three hours"),
        Limit(f"orders/{namespace}", 100, 3 * HOUR, "orders of one namespace in three hours"),
    ]


@cache
def _public_suffixes() -> "PublicSuffixList":
    """Parses the copy of the Public Suffix List that the library ships. It never uses the network."""
    from publicsuffixlist import PublicSuffixList

    # Encoding every rule as Punycode would take longer than all the rest, so the hosts are decoded instead.
    return PublicSuffixList(accept_encoded_idn=False)


def _in_unicode(label: str) -> str:
    if label.startswith("xn--"):
        with suppress(UnicodeError):
            return label.removeprefix("xn--").encode().decode("punycode") or label
    return label


def registered_domain(host: str) -> str:
    """Returns a host's public suffix with one more label, such as example.co.uk or mine.duckdns.org.

    Like Let's Encrypt, it also honors the list's private section. A public suffix stands for itself.
    """
    labels = host.split(".")
    registered = _public_suffixes().privatesuffix(".".join(map(_in_unicode, labels)))
    return host if registered is None else ".".join(labels[-registered.count(".") - 1 :])


def of_domains(hosts: Iterable[str]) -> list[Limit]:
    """The limits of the hosts' registered domains."""
    domains = sorted(set(map(registered_domain, hosts)))
    return [
        Limit(f"domains/{each}", 50, WEEK, f"new certificates below {each} in a week") for each in domains
    ]


def free_at(records: Records, limit: Limit) -> int:
    """From when the limit allows one more use, or 0 if its bucket has never been empty."""
    uses = records.get(limit.key, NOTHING).uses
    if len(uses) < limit.most:
        return 0
    full_at = 0
    for use in uses:
        full_at = max(full_at, use) + limit.refill_seconds
    return full_at - (limit.most - 1) * limit.refill_seconds + 1


def used(records: Records, limits: Sequence[Limit], now: int) -> Changes:
    """Uses each limit once."""
    changes: Changes = {}
    for limit in limits:
        before = records.get(limit.key, NOTHING)
        uses = (*before.uses, now)
        while len(uses) > limit.most:
            # Dropping the oldest use must not refill the bucket, so the next one takes over its debt.
            oldest = min(max(uses[1], uses[0] + limit.refill_seconds), now)
            uses = (oldest, *uses[2:])
        changes[limit.key] = replace(before, since=now, keep=max(before.keep, now + limit.seconds), uses=uses)
    return changes


def returned(records: Records, limits: Sequence[Limit], at: int) -> Changes:
    """Takes back the use at a time, for what has turned out not to happen."""
    changes: Changes = {}
    for limit in limits:
        before = records.get(limit.key, NOTHING)
        if at in before.uses:
            index = before.uses.index(at)
            uses = before.uses[:index] + before.uses[index + 1 :]
            changes[limit.key] = replace(before, uses=uses) if uses or before.until else None
    return changes
