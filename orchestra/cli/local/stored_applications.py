"""Lets `orchestra up -d` wait for the applications that a restarted cluster has from its last run.

They all start at once, so a web server commonly exits a few times until its database is back. The states come
from the dashboard's overview, in which BUSY means starting, and BAD failing.
"""

import asyncio
import time
from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.client import Client
from orchestra.client.waiting.readiness import ROLLOUT_SECONDS
from orchestra.objects.pods.readiness import RESTARTING
from orchestra.pb.insight_v1_pb2 import BAD, BUSY, Card

_POLL_SECONDS: Final = 0.1
# The shortest time for which failing applications are waited for.
_FAILING_SECONDS: Final = 15.0
# An application that has crashed counts as ready once it has stayed ready for this long.
_RECOVERED_SECONDS: Final = 5.0


class ApplicationWait:
    """Decides from successive overviews when the wait is over. A `timeout_seconds` of 0 means the default."""

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = timeout_seconds
        # All times are seconds since the wait began. This has, by the key of its card, since when each
        # application that has crashed is ready again.
        self._recovered_at: dict[str, float] = {}
        # The largest number of ready applications so far, and when it was reached.
        self._most_ready = 0
        self._progress_at = 0.0

    def observe(self, cards: Sequence[Card], waited: float) -> str:
        """Returns the progress to show, or "" if all are ready. Raises: OrchestraError to give up."""
        # A Compose service without a restart policy is a Job. Others may need it, but it may have exited.
        cards = [card for card in cards if not _is_job(card) or (card.compose_service and card.state != BAD)]
        self._recovered_at = {
            card.key: self._recovered_at.get(card.key, waited)
            for card in cards
            if _is_ready_after_crash(card)
        }
        recovered = {key for key, since in self._recovered_at.items() if waited - since >= _RECOVERED_SECONDS}
        unready = [card for card in cards if card.state in (BAD, BUSY) and card.key not in recovered]
        if all(map(_is_job, unready)):
            return ""
        ready_count = len(cards) - len(unready)
        if ready_count > self._most_ready:
            self._most_ready = ready_count
            self._progress_at = waited
        if waited > (self._timeout_seconds or self._default_timeout(unready)):
            raise OrchestraError("\n".join(map(_describe_unready, unready)))
        return f"{ready_count} of {len(cards)} applications are ready"

    def _default_timeout(self, unready: Sequence[Card]) -> float:
        if any(card.state == BUSY or card.key in self._recovered_at for card in unready):
            return ROLLOUT_SECONDS
        # All of them fail, perhaps only because they needed the application that became ready last. The
        # back-off doubles, so their next restart may be as far away as they had been failing by then.
        return min(2 * self._progress_at + _FAILING_SECONDS, ROLLOUT_SECONDS)


async def wait_for_stored_applications(client: Client, progress: ProgressPrinter, seconds: float) -> None:
    """Waits until the applications, except Jobs, are ready again. Raises: OrchestraError."""
    wait = ApplicationWait(seconds)
    began = time.monotonic()
    while True:
        cards = (await client.overview(applications=200)).cards
        waited = time.monotonic() - began
        text = wait.observe(cards, waited)
        if not text:
            return
        progress.show(text)
        await asyncio.sleep(_POLL_SECONDS + waited / 20)


def _is_job(card: Card) -> bool:
    return card.ref.kind in ("Job", "CronJob")


def _is_ready_after_crash(card: Card) -> bool:
    return {pod.status for pod in card.pods if pod.state in (BAD, BUSY)} == {RESTARTING}


def _describe_unready(card: Card) -> str:
    ref = card.ref
    return f"{ref.kind.lower()}/{ref.name} in the namespace {ref.namespace} is not ready: {card.status}"
