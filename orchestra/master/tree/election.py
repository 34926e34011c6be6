"""Stands for election, and has one control plane after another: first on standby, then for a term."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from orchestra.aio.actor import Actor
from orchestra.aio.supervisor import Escalated, Escalation, Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.members import Members
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.master.control_plane import AgentsEndpoint
from orchestra.master.leader_handover import transfer_when_unreachable
from orchestra.master.tree.control_plane import FullControlPlane, start_standby, start_term
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.pki.acme_settings import AcmeSettings
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LeaderElection, LeaderTerm

log = get_logger("control-plane")

StartActors = Callable[[FullControlPlane, Supervisor], None]


class LeaderRunner(Actor):
    """Runs a control plane in each term that this master wins.

    If a vital actor of the control plane keeps crashing, the master steps down and builds a new one.

    Args:
        masters: returns the API addresses of all masters, which are sent to agents.
        api_endpoints: returns the addresses behind the Service `kubernetes`.
        authority: signs approved CertificateSigningRequests.
        cluster: returns the cluster id, which changes with each restore from a backup, or "".
        consume_planned_stop: returns whether this is the first term after a graceful stop of all masters. A
            node that has not reconnected yet is then assumed to be shut down rather than crashed. This keeps
            its volumes from being replaced by their copies on other nodes, which may be older.
        members: the Raft group, or None on etcd.
        set_cold: tells the election whether this master's caches are still being filled.
        on_standby, on_term: start further actors.
    """

    def __init__(
        self,
        election: LeaderElection,
        objects: ObjectStore,
        agents: AgentsEndpoint,
        name: str,
        clock: Clock,
        settings: ControllerSettings | None = None,
        *,
        masters: Callable[[], Sequence[str]] = lambda: (),
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
        acme: AcmeSettings | None = None,
        cluster: Callable[[], str] = lambda: "",
        consume_planned_stop: Callable[[], bool] = lambda: False,
        members: Members | None = None,
        set_cold: Callable[[bool], None] = lambda cold: None,
        on_standby: StartActors = lambda plane, supervisor: None,
        on_term: StartActors = lambda plane, supervisor: None,
    ) -> None:
        self._new_plane = partial(
            FullControlPlane,
            objects,
            name,
            clock,
            settings or ControllerSettings(),
            masters,
            api_endpoints,
            authority,
            acme,
        )
        self._election = election
        self._rng = objects.rng
        self._agents = agents
        self._name = name
        self._cluster = cluster
        self._consume_planned_stop = consume_planned_stop
        self._members = members
        self._set_cold = set_cold
        self._on_standby = on_standby
        self._on_term = on_term
        self._escalation = Escalation()
        # Both are None while another master leads.
        self.control_plane: FullControlPlane | None = None
        self.supervisor: Supervisor | None = None

    async def run(self) -> None:
        """Runs one control plane after another, and returns when the store closes or fails."""
        next_term: asyncio.Future[LeaderTerm] | None = None
        self._set_cold(True)
        try:
            while True:
                next_term = next_term or asyncio.ensure_future(self._election.won())
                if await self._run_plane(next_term):
                    next_term = None
        except StoreUnavailable as error:
            log.info("stopped standing for election", master=self._name, why=error)
        finally:
            if next_term is not None:
                next_term.cancel()
                await asyncio.gather(next_term, return_exceptions=True)

    async def _run_plane(self, next_term: "asyncio.Future[LeaderTerm]") -> bool:
        """Runs one control plane until its term has ended, or until it needs replacement on standby.

        `next_term` completes when this master wins the election. Returns whether that term was used.
        """
        plane = self._new_plane()
        try:
            async with Supervisor("control-plane", rng=self._rng, escalation=self._escalation) as supervisor:
                start_standby(plane, supervisor)
                self._on_standby(plane, supervisor)
                supervisor.start("warming", partial(self._report_when_warm, plane))
                await first_of(
                    asyncio.wait((next_term,)), plane.needs_replacement.wait(), self._wait_for_escalation()
                )
                if has_won := next_term.done():
                    await self._run_term(plane, supervisor, next_term.result())
        finally:
            plane.stop()
        self._set_cold(True)
        await plane.release()
        return has_won

    async def _report_when_warm(self, plane: FullControlPlane) -> None:
        await plane.informers.wait_synced()
        self._set_cold(False)

    async def _run_term(self, plane: FullControlPlane, supervisor: Supervisor, term: LeaderTerm) -> None:
        log.info("leading", master=self._name)
        plane.liveness.after_planned_stop = self._consume_planned_stop()
        self.control_plane = plane
        self.supervisor = supervisor
        try:
            await first_of(term.over(), self._lead(plane, supervisor, term), self._step_down_on_escalation())
        except Unavailable as error:
            # The store refused a write because another master leads; the election reports it later.
            log.info("lost leadership during a write", master=self._name, why=error)
        finally:
            self.control_plane = self.supervisor = None
        log.info("stopped leading", master=self._name)

    async def _wait_for_escalation(self) -> None:
        try:
            await self._escalation.wait()
        except Escalated as error:
            log.warning("replacing the control plane", master=self._name, why=error)

    async def _step_down_on_escalation(self) -> None:
        """The only master, or one on etcd, goes on leading with its new control plane."""
        await self._wait_for_escalation()
        if self._members is not None:
            try:
                await self._members.move_leader(api.MemberRequest())
            except (ApiError, StoreUnavailable) as error:
                log.info("could not transfer leadership", why=error)

    async def _lead(self, plane: FullControlPlane, supervisor: Supervisor, term: LeaderTerm) -> None:
        await plane.catch_up(term)
        self._on_term(plane, supervisor)
        if self._members is not None:
            supervisor.start("reach", partial(transfer_when_unreachable, plane.hub, self._members))
        start_term(plane, supervisor, self._agents, self._cluster())
        await supervisor.wait_for_failure()
