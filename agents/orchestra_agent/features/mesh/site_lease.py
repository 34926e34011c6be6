"""Renews the node's lease without a master, while the node's whole site is cut off.

The site lease permits that for a limited time. Each renewal needs a witness in the site to confirm that it
has no session either. `orchestra/objects/pods/fencing.py` has the rules, and
`orchestra/control/controllers/framework/sites.py` has the leader's side. All times are by CLOCK_BOOTTIME.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.fencing import SELF_RENEWAL_LEASES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.registration import Registration

log = get_logger("agent.lease")

# How often the need for a renewal is checked, per lease duration.
_CHECKS_PER_LEASE: Final = 30
# The node begins to renew the lease after this fraction of it. Heartbeats normally renew it after a sixth.
_OVERDUE_FRACTION: Final = 1 / 4
# The interval between the node's own renewals, as a fraction of the lease.
_RENEWAL_FRACTION: Final = 1 / 6


class SiteLeaseRenewer:
    """Extends the lease in `registration` whenever the masters' renewal is overdue and the terms allow it.

    ask_witnesses: returns whether one of the nodes has confirmed that it has no session.
    save: is called before each renewal, with the state that `restore` needs after a restart of the agent.
    """

    def __init__(
        self,
        registration: Registration,
        ask_witnesses: Callable[[Sequence[str]], Awaitable[bool]],
        save: Callable[[wire.SavedSiteLease], None],
    ) -> None:
        self._registration = registration
        self._ask_witnesses = ask_witnesses
        self._save = save
        # `acknowledged_ns` at the last log message, so that each cut is logged once.
        self._logged_for_ns = 0

    def restore(self, saved: wire.SavedSiteLease) -> bool:
        """Resumes the site lease that an earlier agent process has saved since the machine booted.

        Returns False if the leader may have changed the terms since. The caller must then discard `saved`.
        """
        registration = self._registration
        # The leader changes the terms only after a master's renewal has outlasted the node's own. The spawner
        # remembers the end of the lease, so a later end shows such a renewal. A new spawner reports 0.
        if registration.sessions or not 0 < registration.lease_until_ns <= saved.lease_until_ns:
            return False
        registration.site_lease = saved.terms
        registration.acknowledged_ns = saved.acknowledged_ns
        registration.lease_ns = saved.lease_ns
        return True

    async def run(self) -> None:
        """Renews the lease when that is due, until it is cancelled."""
        registration = self._registration
        while True:
            if registration.site_lease is None:
                await registration.wait_for_change(registration.version)
                continue
            now_ns = registration.now()
            is_overdue = now_ns > registration.acknowledged_ns + registration.lease_ns * _OVERDUE_FRACTION
            left_ns = registration.lease_until_ns - now_ns
            if is_overdue and left_ns < registration.lease_ns * (SELF_RENEWAL_LEASES - _RENEWAL_FRACTION):
                await self._renew(registration.site_lease)
            await asyncio.sleep(registration.lease_ns / _CHECKS_PER_LEASE / NS_PER_SECOND)

    async def _renew(self, terms: wire.SiteLease) -> None:
        registration = self._registration
        # The new lease counts from before the question, because the witness may connect right after it.
        asked_ns = registration.now()
        latest_ns = registration.acknowledged_ns + terms.duration_ms * NS_PER_MS + registration.lease_ns
        until_ns = min(asked_ns + SELF_RENEWAL_LEASES * registration.lease_ns, latest_ns)
        if until_ns <= registration.lease_until_ns:
            return
        if terms.witnesses and not await self._is_confirmed(terms):
            return
        # A busy master often answers a few seconds late. That is logged only if it would have stopped pods.
        is_needed = asked_ns >= registration.stop_at_ns(registration.acknowledged_ns + registration.lease_ns)
        if is_needed and self._logged_for_ns != registration.acknowledged_ns:
            self._logged_for_ns = registration.acknowledged_ns
            log.warning(
                "no master renews the lease, so the node does it: at-most-one pods keep running",
                for_s=terms.duration_ms // 1000,
            )
        self._save(
            wire.SavedSiteLease(
                terms=terms,
                acknowledged_ns=registration.acknowledged_ns,
                lease_ns=registration.lease_ns,
                lease_until_ns=until_ns,
            )
        )
        registration.lease_until_ns = max(registration.lease_until_ns, until_ns)
        registration.notify()

    async def _is_confirmed(self, terms: wire.SiteLease) -> bool:
        """Whether a witness answers in time, and no master has replaced the terms meanwhile."""
        if self._is_too_late() or not await self._ask_witnesses(terms.witnesses):
            return False
        return self._registration.site_lease is terms and not self._is_too_late()

    def _is_too_late(self) -> bool:
        """Whether the time has come to stop the pods. The leader relies on no renewal after that."""
        registration = self._registration
        return registration.now() >= registration.stop_at_ns(registration.lease_until_ns)
