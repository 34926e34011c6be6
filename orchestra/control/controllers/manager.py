"""Holds the controllers of one control plane, and the state that they share with each other and the hub."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from orchestra.aio.actor import Factory, OnDemand, Runnable
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import Clock
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.contract import ControllerContext, WhyUnplaced
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.control.controllers.network.port_reports import PortReports
from orchestra.control.controllers.network.service_use import ServiceUse
from orchestra.control.controllers.network.sleeping_workloads import ScaleToZeroIndex
from orchestra.control.controllers.node.lifecycle import NodeLifecycleReconciler
from orchestra.control.home.tracker import Home
from orchestra.informers import Informers
from orchestra.objects.problems.missing_data import GoodBackup, GoodBackups

Load = Callable[[], Factory[Runnable]]


async def _no_backups(namespace: str) -> Sequence[GoodBackup]:
    return ()


class ControllerGroup:
    """The controllers that the supervision tree declares. The caller runs the informers and the recorders.

    If `api_endpoints` or `authority` is None, the controllers that need it are left out.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        liveness: Liveness,
        recorder: Callable[[str], Recorder],
        clock: Clock,
        settings: ControllerSettings | None = None,
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
        why_unplaced: WhyUnplaced = lambda pods, node, present: "",
        home: Home | None = None,
    ) -> None:
        self.context = context = ControllerContext(
            objects,
            informers,
            liveness,
            recorder,
            clock,
            settings or ControllerSettings(),
            PodLoads(clock),
            home,
        )
        self.api_endpoints = api_endpoints
        self.authority = authority
        self.why_unplaced = why_unplaced
        # The master sets it if it can take backups.
        self.good_backups: GoodBackups = _no_backups
        self.nodes = NodeLifecycleReconciler(context)
        self.apis = AggregatedApis(context)
        self.published_ports = PortReports()
        self.scale_to_zero_index = ScaleToZeroIndex(
            informers, WorkQueue(retry_limit_ms=1000, rng=objects.rng)
        )
        self.service_use = ServiceUse(self.scale_to_zero_index)
        # These exist on standby too, and collect keys in their mailboxes.
        self.controllers: list[Controller[Any]] = []
        self.dormant: dict[str, OnDemand[Runnable]] = {}

    def add(self, *controllers: Controller[Any]) -> None:
        self.controllers += controllers

    def on_demand(self, name: str, needed: asyncio.Event) -> Callable[[Load], None]:
        """Decorates the `load` function of a controller that starts once `needed` is set in a term."""

        def declare(load: Load) -> None:
            self.dormant[name] = OnDemand(load, needed)

        return declare

    def start(self, supervisor: Supervisor) -> None:
        supervisor.start("aggregated-apis", self.apis.run)
        for name, dormant in self.dormant.items():
            supervisor.start(f"controller/{name}", dormant, vital=True)
        for controller in self.controllers:
            supervisor.start(f"controller/{controller.name}", controller, vital=True)
