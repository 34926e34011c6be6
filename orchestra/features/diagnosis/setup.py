"""Connects the Insight service and its history to the other parts of a master."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from orchestra.api.grpc.server import GrpcApi
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.features.backups.setup import MasterBackups
from orchestra.features.chaos.api import FaultsService
from orchestra.features.diagnosis.api.service import Insight
from orchestra.features.diagnosis.control.saved_history import SavedHistory
from orchestra.features.diagnosis.control.service import InsightLeader
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import MasterSettings
from orchestra.pb.trust_v1_pb2 import SECURE

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge

# How long the overview waits for the sign-in provider.
_PROVIDER_SECONDS = 5


class MasterDiagnosis:
    """A master runs `copy_history` on standby, and `lead` in a term."""

    def __init__(
        self,
        server: GrpcApi,
        insight: Insight,
        backend: StoreBackend,
        settings: MasterSettings,
        backups: MasterBackups,
        faults: FaultsService,
    ) -> None:
        self._server = server
        self._insight = insight
        self._backend = backend
        self._settings = settings
        self._backups = backups
        self._faults = faults
        self.history = SavedHistory(insight.history, backend, settings, SystemClock())

    async def copy_history(self) -> None:
        await self.history.loaded.wait()
        await self._insight.follow(self._backend.election.changed)

    async def lead(
        self, plane: ControlPlane, edge: "Callable[[], Edge | None]", vpn_gateways: Callable[[], list[str]]
    ) -> None:
        await self.history.loaded.wait()
        server = self._server
        members = self._backend.members
        context = plane.controllers.context
        sources = InsightSources(
            plane.hub, context.selections, edge, context.home, self._backups.good_backups, vpn_gateways
        )
        masters = MastersInfo(
            own_name=self._settings.name,
            members=lambda: () if members is None else members.list_members().members,
            refusals=self._backend.refusals,
            actor_trees=server.cluster.actor_trees.of_masters,
            faults=self._faults.problems,
            sign_in_problem=self._sign_in_problem,
            is_secure=lambda: self._backend.gate.keys.trust.stage == SECURE,
        )
        if members is not None:
            masters = replace(masters, backups=partial(self._backups.summary, plane.informers))
        insight = InsightLeader(
            server.store, sources, self._insight.history, masters, server.usage, plane.objects
        )
        await self._insight.lead(insight, self._settings.history_seconds)

    async def _sign_in_problem(self) -> str:
        provider = await self._backend.gate.sign_in.default_provider()
        if provider is None:
            return ""
        try:
            async with asyncio.timeout(_PROVIDER_SECONDS):
                await provider.check()
        except TimeoutError:
            return f"{provider.settings.issuer} did not answer within {_PROVIDER_SECONDS} s"
        except Unavailable as error:
            return error.message
        return ""
