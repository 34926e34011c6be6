"""Takes scheduled backups with the stored setting, and starts over whenever that changes."""

from collections.abc import Callable

from orchestra.aio.prometheus import Metrics
from orchestra.aio.waiting import first_of
from orchestra.apiserver.recorder import Recorder
from orchestra.features.backups.api.service import BackupsService
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.scheduled import ScheduledBackups
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.backups.restic import derived_keys
from orchestra.pb.ledger_v1_pb2 import BackupSetting, StoredSetting
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put, Txn
from orchestra.store.replication.member import Member


class EnabledBackups:
    """One instance serves all of a master's terms of leadership."""

    def __init__(
        self, member: Member, keys: MasterKeys, create: Callable[[BackupSettings], ScheduledBackups]
    ) -> None:
        self._member = member
        self._keys = keys
        self._create = create
        # Both are None while backups are off or paused.
        self._setting: BackupSetting | None = None
        self._scheduled: ScheduledBackups | None = None

    async def run(self, recorder: Recorder, items: BackupsService | None = None) -> None:
        """Runs until it is cancelled. A change of the setting interrupts a running backup."""
        while True:
            setting = await self._active_setting()
            if setting != self._setting:
                self._scheduled = None if setting is None else self._create(record.settings_of(setting))
                self._setting = setting
                if self._scheduled is not None:
                    self._scheduled.on_password_changed = self._forget_old_passwords
            backups = [self._scheduled.run(recorder, items)] if self._scheduled else []
            try:
                await first_of(self._wait_for_change(), *backups)
            finally:
                # The password may have changed, or may change under another leader.
                if self._setting is not None:
                    derived_keys.remembered.forget()

    async def _wait_for_change(self) -> None:
        with self._member.store.watch(BACKUP_SETTING) as watch:
            while True:
                version = self._keys.trust.version
                if await self._active_setting() != self._setting:
                    return
                await first_of(anext(watch), self._keys.wait_for_newer(version))

    async def _active_setting(self) -> BackupSetting | None:
        """Reads the setting. If the cluster has got a newer key, or its first, it is encrypted with that."""
        entry = await record.read_entry(self._member.store)
        if entry is None:
            return None
        stored = StoredSetting.FromString(entry.value)
        setting = record.unsealed(stored, self._keys)
        if setting is not None and stored.secret_key < record.newest_key_number(self._keys):
            await self._replace(entry, setting)
        is_paused = record.pause_warning(stored, self._member.cluster_id, is_readable=setting is not None)
        return None if is_paused else setting

    async def _forget_old_passwords(self) -> None:
        """This change of the setting interrupts nothing."""
        entry = await record.read_entry(self._member.store)
        if entry is None:
            return
        setting = record.unsealed(StoredSetting.FromString(entry.value), self._keys)
        if setting is not None and setting == self._setting:
            self._setting = record.with_password(setting, setting.password, old_passwords=())
            await self._replace(entry, self._setting)

    async def _replace(self, entry: KeyValue, setting: BackupSetting) -> None:
        """Stores a setting, unless the record has changed since `entry` was read."""
        value = record.sealed(setting, StoredSetting.FromString(entry.value).cluster, self._keys)
        is_unchanged = Compare(BACKUP_SETTING, CompareTarget.MOD, CompareResult.EQUAL, entry.mod_revision)
        await self._member.store.txn(Txn([is_unchanged], [Put(BACKUP_SETTING, value.SerializeToString())]))

    def add_metrics(self, metrics: Metrics) -> None:
        if self._scheduled is not None:
            self._scheduled.add_metrics(metrics)
