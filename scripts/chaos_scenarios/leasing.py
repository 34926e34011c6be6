"""A client that keeps a lease alive, and records until when the lease must exist."""

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import Put
from scripts.chaos_scenarios.calls import CALL_SECONDS, CallLog, Endpoint, NoAnswer

TTL_SECONDS: Final = 2
RENEW_SECONDS: Final = 0.5
RETRY_SECONDS: Final = 0.1


@dataclass(slots=True)
class HeldLease:
    """A lease with its key. until: the end of its TTL by the last answer."""

    lease: int
    key: bytes
    until: float
    revoked: bool = False


class LeaseHolder:
    """Keeps one lease with a key at a time, and requests another one when it ends."""

    def __init__(self, name: str, at: Endpoint, call_log: CallLog, ending: asyncio.Event) -> None:
        self.held: list[HeldLease] = []
        self._name = name
        self._at = at
        self._call_log = call_log
        self._ending = ending

    async def run(self) -> None:
        """Works until `ending` is set. The last lease is left to expire."""
        while not self._ending.is_set():
            try:
                held = await self._grant()
                await self._keep(held)
            except NoAnswer:
                await self._pause(RETRY_SECONDS)

    async def _grant(self) -> HeldLease:
        asked = time.monotonic()
        request = pb.LeaseGrantRequest(TTL=TTL_SECONDS)
        answer = await self._at.ask(self._at.leases.LeaseGrant(request, timeout=CALL_SECONDS))
        key = f"chaos/lease/{self._name}/{len(self.held)}".encode()
        held = HeldLease(answer.ID, key, asked + answer.TTL)
        self.held.append(held)
        await self._at.put(Put(held.key, f"{self._name} {len(self.held)} {held.lease}".encode(), held.lease))
        return held

    async def _keep(self, held: HeldLease) -> None:
        """Renews the lease until it ends. After 8 renewals it is revoked."""
        renewals = 0
        while not self._ending.is_set():
            await self._pause(RENEW_SECONDS)
            renewals += 1
            if renewals == 8:
                await self._revoke(held)
                return
            asked = time.monotonic()
            try:
                answer = await self._at.ask(self._renew(held.lease))
            except NoAnswer:
                await self._pause(RETRY_SECONDS)
                continue
            if answer.TTL <= 0:
                if time.monotonic() < held.until:
                    self._call_log.defects.append(
                        f"lease {held.lease} ended {held.until - time.monotonic():.2f} s too early by its keep-alive"
                    )
                return
            held.until = max(held.until, asked + answer.TTL)

    async def _revoke(self, held: HeldLease) -> None:
        held.revoked = True
        request = pb.LeaseRevokeRequest(ID=held.lease)
        await self._at.ask(self._at.leases.LeaseRevoke(request, timeout=CALL_SECONDS))

    async def _renew(self, lease: int) -> pb.LeaseKeepAliveResponse:
        async def once() -> AsyncIterator[pb.LeaseKeepAliveRequest]:
            yield pb.LeaseKeepAliveRequest(ID=lease)

        async for answer in self._at.leases.LeaseKeepAlive(once(), timeout=CALL_SECONDS):
            return answer
        raise NoAnswer("the stream ended without an answer", void=False)

    async def _pause(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds):
                await self._ending.wait()
        except TimeoutError:
            pass
