"""Publishes the TXT records of an order's DNS-01 challenges, has them validated, and removes them again.

All network I/O happens in the ACME client's child process: `call("dns.METHOD")` runs a method of
`calls.ZoneCalls` there.

Before a TXT record is added, it is noted in a journal in the cluster's store. So if the leader crashes or the
provider fails, `remove_leftovers` of this or a later leader removes the record. An entry of the journal is a
`StateRecord` whose `names` are the fields of a `TxtRecord`, and whose `until` is the time of the next
attempt to remove the record.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.base.log import get_logger
from orchestra.features.ingress.control.certificates.acme_client import AcmeCall, AcmeConnector, AcmeError
from orchestra.features.ingress.control.certificates.acme_state import RecordStore
from orchestra.features.ingress.control.certificates.dns01.zone_index import ZoneIndex
from orchestra.features.ingress.control.certificates.rate_limits import DAY, WEEK, StateRecord, host_set_hash
from orchestra.features.ingress.model.dns01.dns_providers import DUCKDNS
from orchestra.features.ingress.model.dns01.dns_zones import DnsZone

log = get_logger("certificates")

# The interval of the search for leftover records. A new leader waits this long at first, because the CA may
# still be validating the records of the previous leader.
_SWEEP_SECONDS: Final = 60
_POLL_SECONDS_MAX: Final = 10
# How long a record gets to propagate if no name server can be asked, as in a network that blocks port 53.
_UNCHECKED_SECONDS: Final = 120
# How long the CA's resolver may cache the previous value of a record. This is DuckDNS's TTL.
_CACHE_SECONDS: Final = 60
_TEST_VALUE: Final = "orchestra-tests-its-credentials"


class RecordNotPublished(AcmeError):
    """The records of `hosts` could not be published, so the ACME server was not asked to validate them."""

    def __init__(self, hosts: Mapping[str, str]) -> None:
        super().__init__("a DNS record cannot be published", is_over=True, hosts=hosts)


class TxtRecord(NamedTuple):
    """The answer to one challenge."""

    # The name of the Secret that describes the record's zone.
    zone_secret: str
    name: str
    value: str

    @property
    def key(self) -> str:
        """The key of its entry in the journal."""
        return host_set_hash(self)


def plan_rounds(zones: Mapping[str, DnsZone]) -> list[list[str]]:
    """Groups hosts, given with their zones, into rounds whose challenges can be answered at the same time.

    There is one round, unless a zone holds only one value at a time.
    """
    rounds: defaultdict[int, list[str]] = defaultdict(list, {0: []})
    used_rounds: defaultdict[str, int] = defaultdict(int)
    for host, zone in sorted(zones.items()):
        rounds[used_rounds[zone.name]].append(host)
        if zone.provider == DUCKDNS:
            used_rounds[zone.name] += 1
    return list(rounds.values())


async def _call_zone(call: AcmeCall, method: str, zone: DnsZone, **arguments: str) -> Any:
    """Calls a method of `calls.ZoneCalls`, and returns its result as JSON. Raises: AcmeError."""
    if zone.problem:
        raise AcmeError(f"its Secret kube-system/{zone.secret} is invalid: {zone.problem}", is_over=True)
    fields = {
        "name": zone.name,
        "provider": zone.provider,
        "nameservers": zone.nameservers,
        "options": dict(zone.options),
    }
    return await call(f"dns.{method}", zone=fields, **arguments)


def _failure_text(zone: DnsZone, cause: object) -> str:
    return f"DNS-01 in the zone {zone.name} ({zone.provider:.40}) has failed: {cause}"


class DnsSolver:
    """Answers the DNS-01 challenges of all orders."""

    def __init__(self, objects: ObjectStore, index: ZoneIndex, connect: AcmeConnector) -> None:
        self.index = index
        self._connect = connect
        self.journal = RecordStore(objects, scope="dns")
        # The records that running orders need.
        self._in_use: set[TxtRecord] = set()
        # The next three attributes are keyed by a zone's name.
        # Held during a change. Many providers change a record by reading and rewriting several records.
        self._write_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        # For a zone that holds only one value: a lock that is held for a whole order, and the time on the
        # event loop's clock until which the CA may have the zone's previous value in its cache.
        self._order_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._cached_until: dict[str, float] = {}

    @contextlib.asynccontextmanager
    async def reserving(self, zones: Iterable[DnsZone]) -> AsyncIterator[None]:
        """Keeps other orders out of the zones that hold only one value at a time."""
        async with contextlib.AsyncExitStack() as stack:
            # A fixed order of locking prevents deadlocks.
            for name in sorted({zone.name for zone in zones if zone.provider == DUCKDNS}):
                await stack.enter_async_context(self._order_locks[name])
            yield

    @contextlib.asynccontextmanager
    async def publishing(
        self, call: AcmeCall, zones: Mapping[str, DnsZone], values: Mapping[str, str]
    ) -> AsyncIterator[None]:
        """Keeps TXT records visible while the context is open. Raises: RecordNotPublished, ApiError.

        zones, values: the zone and the record's value for each host of one round.
        """
        records: dict[str, TxtRecord] = {}
        try:
            try:
                await self._add_all(call, zones, values, records)
                await self._wait_for_propagation(call, zones, records)
                yield
            except AcmeError:
                await self._remove_all(call, zones, records)
                raise
            await self._remove_all(call, zones, records)
        finally:
            # After a cancellation or a failure of the store, the records are left to `remove_leftovers`.
            self._in_use.difference_update(records.values())

    async def test(self, zone: DnsZone) -> None:
        """Adds a TXT record to a zone, and removes it again. Raises: AcmeError, ApiError."""
        # A key may be limited to the names of challenges. A further value does not disturb a validation.
        name = f"_acme-challenge.{zone.name.removeprefix('_acme-challenge.')}"
        record = TxtRecord(zone.secret, name, _TEST_VALUE)
        async with self.reserving([zone]), self._connect() as call:
            self._in_use.add(record)
            try:
                await self._add(call, zone, record)
            except AcmeError as error:
                raise AcmeError(f"{zone.provider:.40} has not added the TXT record {name}: {error}") from None
            finally:
                self._in_use.discard(record)
            if cause := await self._remove(call, zone, record):
                raise AcmeError(f"{zone.provider} has not removed the TXT record {name}: {cause}")

    async def _add_all(
        self,
        call: AcmeCall,
        zones: Mapping[str, DnsZone],
        values: Mapping[str, str],
        records: dict[str, TxtRecord],
    ) -> None:
        """Adds each host's record to its zone and to `records`. Raises: RecordNotPublished."""
        failures: dict[str, str] = {}
        # The error of each zone whose provider has failed. Repeating a wrong password may lock the account.
        zone_failures: dict[str, str] = {}
        for host, value in values.items():
            zone = zones[host]
            if zone.secret in zone_failures:
                failures[host] = zone_failures[zone.secret]
                continue
            try:
                record = TxtRecord(zone.secret, await _call_zone(call, "locate", zone, host=host), value)
                records[host] = record
                self._in_use.add(record)
                await self._add(call, zone, record)
            except AcmeError as error:
                failures[host] = _failure_text(zone, error)
                if host in records:
                    zone_failures[zone.secret] = failures[host]
        if failures:
            raise RecordNotPublished(failures)

    async def _add(self, call: AcmeCall, zone: DnsZone, record: TxtRecord) -> None:
        async with self._write_locks[zone.name]:
            is_new = record.key not in self.journal
            now = self.journal.now()
            # This write fails on a master that has lost the leadership, which thus changes no zone.
            await self.journal.write({record.key: StateRecord(since=now, keep=now + WEEK, names=record)})
            try:
                await _call_zone(call, "add", zone, name=record.name, value=record.value)
            except AcmeError as error:
                # The provider has certainly not created the record.
                if error.is_over and is_new:
                    await self.journal.write({record.key: None})
                raise

    async def _wait_for_propagation(
        self, call: AcmeCall, zones: Mapping[str, DnsZone], records: Mapping[str, TxtRecord]
    ) -> None:
        """Waits until the CA can be expected to see all records. Raises: RecordNotPublished."""
        loop = asyncio.get_running_loop()
        started = loop.time()
        ready_at = started
        failures = {}
        for host, record in records.items():
            zone = zones[host]
            try:
                is_checked = await self._wait_until_shown(call, zone, record, started)
            except AcmeError as error:
                failures[host] = _failure_text(zone, error)
                continue
            ready_at = max(
                ready_at, loop.time() + zone.propagation_delay, self._cached_until.get(zone.name, 0)
            )
            if not is_checked:
                log.warning("no name server answers, so a DNS record is not checked", name=record.name)
                ready_at = max(ready_at, started + _UNCHECKED_SECONDS)
        if failures:
            raise RecordNotPublished(failures)
        await asyncio.sleep(ready_at - loop.time())

    async def _wait_until_shown(
        self, call: AcmeCall, zone: DnsZone, record: TxtRecord, started: float
    ) -> bool:
        """Polls the zone's name servers for a record. Returns False if none answers. Raises: AcmeError."""
        loop = asyncio.get_running_loop()
        pause = 0.5
        # Servers that have answered before get until the timeout to answer again.
        last_lacking: list[str] = []
        while True:
            lacking = await _call_zone(call, "check", zone, name=record.name, value=record.value)
            if lacking is None and not last_lacking:
                return False
            if lacking == []:
                return True
            last_lacking = lacking or last_lacking
            if loop.time() >= started + zone.propagation_timeout:
                raise AcmeError(
                    f"the TXT record {record.name} was written, but {', '.join(last_lacking[:3])} did not "
                    f"show it within {zone.propagation_timeout} s: check that this provider hosts the zone, "
                    "or set --nameservers or --propagation-timeout"
                )
            await asyncio.sleep(pause)
            pause = min(2 * pause, _POLL_SECONDS_MAX)

    async def _remove_all(
        self, call: AcmeCall, zones: Mapping[str, DnsZone], records: Mapping[str, TxtRecord]
    ) -> None:
        for host, record in records.items():
            zone = zones[host]
            self._in_use.discard(record)
            await self._remove(call, zone, record)
            if zone.provider == DUCKDNS:
                self._cached_until[zone.name] = asyncio.get_running_loop().time() + _CACHE_SECONDS

    async def _remove(self, call: AcmeCall, zone: DnsZone, record: TxtRecord) -> str:
        """Removes a record that no order needs. Returns the cause of a failure, or "".

        After a failure, the record stays in the journal with a back-off.
        """
        async with self._write_locks[zone.name]:
            entry = self.journal.get(record.key)
            # Removing any record of DuckDNS clears the zone's one value, which another order may have set.
            is_needed = record in self._in_use or (
                zone.provider == DUCKDNS and any(each.zone_secret == zone.secret for each in self._in_use)
            )
            if entry is None or is_needed:
                return ""
            try:
                await _call_zone(call, "remove", zone, name=record.name, value=record.value)
            except AcmeError as error:
                log.warning("cannot remove a challenge's DNS record yet", name=record.name, why=error)
                until = self.journal.now() + min(_SWEEP_SECONDS * 2**entry.failures, DAY)
                await self.journal.write(
                    {record.key: replace(entry, until=until, failures=entry.failures + 1)}
                )
                return str(error)
            await self.journal.write({record.key: None})
            return ""

    def _leftovers(self) -> Sequence[tuple[DnsZone, TxtRecord]]:
        """Returns the records to remove now. A record whose zone's Secret is gone waits for its return."""
        now = self.journal.now()
        due = [TxtRecord(*entry.names) for entry in self.journal.values() if entry.until <= now <= entry.keep]
        zones = self.index.zones
        return [
            (zones[record.zone_secret], record)
            for record in due
            if record not in self._in_use and record.zone_secret in zones
        ]

    async def remove_leftovers(self) -> None:
        """Periodically removes the records that orders have left behind. Never returns."""
        while True:
            await asyncio.sleep(_SWEEP_SECONDS)
            if leftovers := self._leftovers():
                async with self._connect() as call:
                    for zone, record in leftovers:
                        await self._remove(call, zone, record)
