"""Injects faults and follows them to their end, even if they cut this process off from the masters."""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, Self

from orchestra.aio.waiting import clean_up_within, run_to_completion
from orchestra.base.errors import NotFound, OrchestraError
from orchestra.base.units import NS_PER_MS
from orchestra.client import Client
from orchestra.features.chaos.engine.survey import PATIENCE_SECONDS, POLL_SECONDS, TRANSIENT, now, patiently
from orchestra.features.chaos.model.specs import describe
from orchestra.pb.faults_v1_pb2 import Fault, FaultSpec, InjectRequest

# How long the end of a run tries to undo its faults, before it leaves them to their deadlines.
_CLEAN_UP_SECONDS: Final = 15.0


class PlannedFault(NamedTuple):
    """A request that has passed a dry run, and that run's result. Its target is never `leader`."""

    request: InjectRequest
    preview: Fault

    @property
    def seconds(self) -> float:
        return self.request.duration_ms / 1000

    def __str__(self) -> str:
        return f"{describe(self.request.spec)} for {self.seconds:g} s"


@dataclass(eq=False, slots=True)
class InjectedFault:
    """A fault as it was last seen. The times are those of `survey.now`."""

    fault: Fault
    started: float
    deadline: float
    ended: float | None = None

    def __str__(self) -> str:
        return describe(self.fault.spec)


class Injector:
    """A context manager whose end undoes the faults that are still active, and reports each to `log`."""

    def __init__(
        self,
        client: Client,
        log: Callable[[str], None],
        *,
        allow_quorum_loss: bool = False,
        allow_data_loss: bool = False,
    ) -> None:
        self._client = client
        self._log = log
        self._allowances = InjectRequest(allow_quorum_loss=allow_quorum_loss, allow_data_loss=allow_data_loss)
        # Until the user has agreed, only the processes of a local cluster may get a fault.
        self.is_confirmed = False
        self.active: list[InjectedFault] = []
        # It outlives a cancelled `inject`, because only its result tells what to undo.
        self._injection: asyncio.Task[InjectedFault] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await run_to_completion(self.undo_all())

    async def plan(self, spec: FaultSpec, seconds: float, *, spare_master: bool = False) -> PlannedFault:
        """Checks a fault with a dry run. Raises: ApiError."""
        request = InjectRequest(spec=spec, duration_ms=round(seconds * 1000), spare_master=spare_master)
        request.MergeFrom(self._allowances)
        dry_run = InjectRequest(dry_run=True)
        dry_run.MergeFrom(request)
        preview = await patiently(lambda: self._client.faults.inject(dry_run))
        if spec.leader:
            request.spec.master = preview.spec.master
        return PlannedFault(request, preview)

    async def inject(self, planned: PlannedFault) -> InjectedFault:
        """Returns once the fault has taken effect; if it hides the masters, only after its end.

        Raises: OrchestraError.
        """
        if not (planned.preview.local or self.is_confirmed):
            raise OrchestraError(f"the {planned} would affect a real machine: add --yes to allow that")
        self._injection = asyncio.create_task(self._inject(planned))
        try:
            return await asyncio.shield(self._injection)
        finally:
            if self._injection.done():
                self._injection = None

    async def _inject(self, planned: PlannedFault) -> InjectedFault:
        # With its id, a request whose answer the fault itself has swallowed can be repeated.
        request = InjectRequest(id=secrets.token_hex(4))
        request.MergeFrom(planned.request)
        asked = now()
        fault = await patiently(
            lambda: self._client.faults.inject(request), planned.seconds + PATIENCE_SECONDS
        )
        age = (self._client.now_ns() / NS_PER_MS - fault.started_ms) / 1000
        started = min(max(asked, now() - age), now())
        injected = InjectedFault(fault, started, started + planned.seconds)
        self.active.append(injected)
        self._update(injected, fault)
        return injected

    def _update(self, injected: InjectedFault, fault: Fault) -> None:
        """Records a fault's state. Raises: OrchestraError if it has failed."""
        injected.fault = fault
        if fault.state in (Fault.ENDED, Fault.FAILED) and injected.ended is None:
            lasted = max(0, fault.ended_ms - fault.started_ms) / 1000
            injected.ended = min(injected.started + lasted, now())
            self.active.remove(injected)
        if fault.state == Fault.FAILED:
            raise OrchestraError(f"fault {fault.id} has failed: {fault.message}")

    async def refresh(self) -> list[InjectedFault]:
        """Returns the faults that have ended since the last call.

        Raises: OrchestraError if one has failed, or is long past its deadline.
        """
        active = list(self.active)
        if not active:
            return []
        try:
            listed = {each.id: each for each in await self._client.faults.list()}
        except TRANSIENT as error:
            listed = {}
            why = error.message
        else:
            why = "see `orchestra chaos list`"
        for each in active:
            self._update(each, listed.get(each.fault.id, each.fault))
            if each.ended is None and now() > each.deadline + PATIENCE_SECONDS:
                self.active.remove(each)
                raise OrchestraError(f"the {each} is past its deadline, but its end is not confirmed: {why}")
        return [each for each in active if each.ended is not None]

    async def wait_until_ended(self, injected: InjectedFault) -> None:
        """Waits for the deadline, or for somebody else to undo the fault. Raises: OrchestraError."""
        while injected.ended is None:
            await asyncio.sleep(POLL_SECONDS)
            await self.refresh()

    async def undo(self, injected: InjectedFault) -> None:
        """Ends a fault now, or at its deadline if no master answers until then. Raises: OrchestraError."""
        while injected.ended is None:
            # After such an error, the list tells what has become of the fault.
            with suppress(*TRANSIENT, NotFound):
                self._update(injected, await self._client.faults.undo(injected.fault.id))
            if injected.ended is None:
                await asyncio.sleep(POLL_SECONDS)
                await self.refresh()

    def detach(self) -> None:
        """Leaves the active faults to their deadlines."""
        self.active.clear()

    async def undo_all(self) -> None:
        """Undoes all active faults, for a limited time. It logs failures, to hide no earlier error."""
        lines = []
        injection, self._injection = self._injection, None
        if injection is not None:
            try:
                await clean_up_within(_CLEAN_UP_SECONDS, injection)
            except TimeoutError:
                lines.append("warning: no master answers. If the fault has begun, it ends at its deadline.")
            except OrchestraError as error:
                lines.append(f"warning: {error}")
        # Nothing is logged until all are undone, because the output may be a closed pipe.
        lines += await asyncio.gather(*map(self._clean_up, list(self.active)))
        self.active.clear()
        for line in lines:
            self._log(line)

    async def _clean_up(self, injected: InjectedFault) -> str:
        try:
            await clean_up_within(_CLEAN_UP_SECONDS, self.undo(injected))
        except (TimeoutError, OrchestraError) as error:
            left = max(0, injected.deadline - now())
            why = str(error) or "no answer"
            return f"warning: cannot undo the {injected} ({why}). It ends by itself in {left:.0f} s."
        return f"Undid the {injected}."
