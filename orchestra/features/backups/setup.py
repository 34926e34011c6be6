"""Connects backups to a master: its store, its settings and its terms. Each part is loaded at first use."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import SystemClock
from orchestra.base.live_settings import LiveSettings
from orchestra.features.backups.api.ledger import LedgerParts
from orchestra.features.backups.api.setup import BackupsApi
from orchestra.features.backups.control.saved_flags import keep_saved
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.informers import Informers
from orchestra.master.backend import StoreBackend
from orchestra.master.settings import MasterSettings
from orchestra.pb.ledger_v1_pb2 import Report
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.features.backups.control.coverage.service import Coverage
    from orchestra.features.backups.control.enabling.runner import EnabledBackups
    from orchestra.features.backups.control.enabling.switch import BackupSwitch
    from orchestra.features.backups.control.local_snapshots import LocalSnapshots
    from orchestra.features.backups.control.recovery.runner import RecoveryRunner
    from orchestra.features.backups.control.reporting import BackupReporter
    from orchestra.features.backups.control.scheduled import ScheduledBackups
    from orchestra.master.control_plane import ControlPlane
    from orchestra.objects.problems.missing_data import GoodBackup
    from orchestra.store.replication.member import Member

_LOCAL_SNAPSHOTS = "local-snapshots"
# The first local snapshot waits this long, so that it does not slow the start.
_LOCAL_SNAPSHOTS_DELAY_SECONDS = 60


class MasterBackups:
    """The backups of one master, which takes none on an external etcd. `port` returns the API's port."""

    def __init__(
        self,
        api: BackupsApi,
        backend: StoreBackend,
        live: LiveSettings[MasterSettings],
        port: Callable[[], int],
    ) -> None:
        self._api = api
        self._backend = backend
        self._live = live
        self._settings = settings = live.value
        self._port = port
        self._coverage: Coverage | None = None
        self._recovery: RecoveryRunner | None = None
        self._snapshots: LocalSnapshots | None = None
        # Without --backup-to, it is None until this master leads a cluster that has a stored setting.
        self._backups: ScheduledBackups | EnabledBackups | None = None
        if backend.member is not None and settings.backups is not None:
            self._backups = self._scheduled(backend.member, settings.backups)

    def start_local_snapshots(self, supervisor: Supervisor) -> None:
        if self._backend.member is not None:
            supervisor.start("local-snapshots", self._keep_local_snapshots)

    def start(self, supervisor: Supervisor) -> None:
        """Lets the services answer, once the control plane's code is loaded."""
        self._api.ledger.parts = LedgerParts(self._reporter, self._switch, self._load_coverage)
        self._api.recovery.recoverer = self._recoverer
        if self._backend.member is not None:
            supervisor.start("saved-flags", partial(keep_saved, self._backend.store, self._live))

    def lead(self, plane: "ControlPlane", supervisor: Supervisor) -> None:
        plane.controllers.good_backups = self.good_backups
        if (member := self._backend.member) is not None:
            supervisor.start("backups", partial(self._take_backups, member, plane.recorder))

    def add_metrics(self, metrics: "Metrics") -> None:
        if self._backups is not None:
            self._backups.add_metrics(metrics)

    def _scheduled(self, member: "Member", backups: BackupSettings) -> "ScheduledBackups":
        from orchestra.features.backups.control.scheduled import ScheduledBackups

        keys = self._backend.gate.keys
        return ScheduledBackups(backups, member, keys, self._settings.data_dir, SystemClock(), self._address)

    def _address(self) -> str:
        return self._settings.local_api_address(self._port())

    async def _take_backups(self, member: "Member", recorder: Recorder) -> None:
        store = self._backend.store
        if self._backups is None:
            with store.watch(BACKUP_SETTING) as watch:
                while not (await store.range(Range(BACKUP_SETTING, serializable=True))).kvs:
                    await anext(watch)
            await import_in_thread("orchestra.features.backups.control.enabling.runner")
            from orchestra.features.backups.control.enabling.runner import EnabledBackups

            self._backups = EnabledBackups(member, self._backend.gate.keys, partial(self._scheduled, member))
        await import_in_thread("orchestra.features.backups.control.coverage.service")
        from orchestra.features.backups.control.coverage.service import mark_newly_covered

        await mark_newly_covered(store, self._api.items)
        await self._backups.run(recorder, self._api.items)

    async def _local_snapshots(self) -> "LocalSnapshots":
        await import_in_thread("orchestra.features.backups.control.local_snapshots")
        from orchestra.features.backups.control.local_snapshots import LocalSnapshots

        if self._snapshots is None:
            assert self._backend.member is not None
            folder = self._settings.data_dir / _LOCAL_SNAPSHOTS
            self._snapshots = LocalSnapshots(folder, self._backend.member, SystemClock())
        return self._snapshots

    async def _keep_local_snapshots(self) -> None:
        await asyncio.sleep(_LOCAL_SNAPSHOTS_DELAY_SECONDS)
        keys = self._backend.gate.keys
        # A snapshot from before the keyring's creation would be restored as an open cluster.
        await keys.wait_until(lambda: keys.has_keyring or not keys.is_secure)
        await (await self._local_snapshots()).run()

    async def remove_local_snapshots(self) -> None:
        await (await self._local_snapshots()).remove_all()

    async def _reporter(self) -> "BackupReporter":
        await import_in_thread("orchestra.features.backups.control.reporting")
        from orchestra.features.backups.control.reporting import BackupReporter

        backend = self._backend
        return BackupReporter(
            backend.store,
            backend.cluster_id(),
            self._settings.backups,
            backend.gate.keys,
            len(backend.names()),
            SystemClock(),
            self._api.items.has_folder,
        )

    async def _switch(self) -> "BackupSwitch":
        await import_in_thread("orchestra.features.backups.control.enabling.switch")
        from orchestra.features.backups.control.enabling.switch import BackupSwitch

        backend = self._backend
        masters = None
        if backend.members is not None:
            members = backend.members.list_members().members
            masters = {each.name: each.api_address for each in members if each.name}
        has_flags = self._settings.backups is not None
        return BackupSwitch(backend.store, backend.cluster_id(), backend.gate.keys, has_flags, masters)

    async def _recoverer(self) -> "RecoveryRunner":
        await import_in_thread("orchestra.features.backups.control.recovery.runner")
        from orchestra.features.backups.control.recovery.runner import RecoveryRunner

        if self._recovery is None:
            backend = self._backend
            settings = self._settings
            self._recovery = RecoveryRunner(
                backend.store,
                backend.election,
                backend.gate.keys,
                settings.backups,
                settings.data_dir,
                self._address(),
            )
        return self._recovery

    async def _load_coverage(self) -> "Coverage":
        await import_in_thread("orchestra.features.backups.control.coverage.service")
        from orchestra.features.backups.control.coverage.service import Coverage

        self._coverage = self._coverage or Coverage(self._api.items)
        return self._coverage

    async def good_backups(self, namespace: str) -> "Sequence[GoodBackup]":
        return await (await self._reporter()).good_backups(namespace)

    async def summary(self, informers: Informers) -> Report:
        """Imports nothing while backups are off."""
        setting = Range(BACKUP_SETTING, serializable=True)
        if self._settings.backups is None and not (await self._backend.store.range(setting)).kvs:
            return Report()
        of_data = partial((await self._load_coverage()).problems, informers)
        return await (await self._reporter()).summary(of_data)
