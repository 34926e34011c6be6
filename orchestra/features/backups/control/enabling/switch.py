"""Turns backups on and off, and begins a change of their password."""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from orchestra.base.errors import ApiError, BadRequest, OrchestraError, PreconditionFailed, UsageError
from orchestra.base.log import get_logger
from orchestra.features.backups.control import progress, validation
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.job import OtherSeries, ProbeJob, run_in_child
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.backups.restic.locating import require_restic
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import MOVING
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import DeleteRange, Put, Txn

log = get_logger("backups")

# Together they are shorter than the client's deadline.
_ASK_SECONDS: Final = 15
_PROBE_SECONDS: Final = 90
_REMOVE_FLAGS: Final = "remove --backup-to and the other --backup-* and --s3-* flags from all masters"
_OPEN_CLUSTER: Final = (
    "this cluster is open, so the password and the credentials lie unencrypted in its store, and in the "
    "files of `orchestra snapshot save`: close it with `orchestra cluster secure`"
)

# Each master's answer, by its name.
MasterChecks = Mapping[str, pb.MasterCheck | ApiError]

# Calls CheckMaster at an API address, with a timeout in seconds. Raises: ApiError.
AskMaster = Callable[[str, float], Awaitable[pb.MasterCheck]]


def obstacles(checks: MasterChecks) -> Iterator[str]:
    """Yields why some master could not use the setting when it leads."""
    for name, check in checks.items():
        if isinstance(check, ApiError):
            continue
        if check.has_flags:
            yield f"master {name} takes backups by its own flags: {_REMOVE_FLAGS}"
        elif check.restic_problem:
            yield check.restic_problem


def doubts(checks: MasterChecks, *, is_open: bool) -> Iterator[str]:
    """Yields the warnings for a setting without obstacles. A master that is down must not prevent backups."""
    for name, check in checks.items():
        if isinstance(check, ApiError):
            yield f"master {name} does not answer: when it is back, `orchestra backup enable` checks it"
    if is_open:
        yield _OPEN_CLUSTER


def series_to_change(others: Iterable[OtherSeries], named: Container[str]) -> tuple[list[str], list[str]]:
    """Returns the other series that get a new password too, and a warning for each that keeps the old one.

    Another cluster may use the same destination and password, and its backups would fail after a change.
    """
    chosen = []
    warnings = []
    for each in others:
        series = each.newest.series
        if each.has_known_password and (series in named or (each.has_own_keys and each.is_earlier)):
            chosen.append(series)
        elif each.has_known_password:
            warnings.append(
                f"the series {series}, last saved at {time_text(each.newest.taken)}, keeps its password, "
                "since it may be another cluster's. To change it too, repeat this command with "
                f"`--series {series} --old-password-file FILE`"
            )
    return chosen, warnings


@dataclass(frozen=True, slots=True)
class BackupSwitch:
    """The methods raise ApiError and StoreUnavailable. Only `check_master` also runs on a follower."""

    store: Store
    cluster: str
    keys: MasterKeys
    has_flags: bool
    # Each master's API address, by its name. None with an external etcd.
    masters: Mapping[str, str] | None

    async def check_master(self) -> pb.MasterCheck:
        check = pb.MasterCheck(has_flags=self.has_flags)
        try:
            await asyncio.to_thread(require_restic, f"master {self.keys.name}")
        except OrchestraError as error:
            check.restic_problem = str(error)
        return check

    async def enable(self, request: pb.EnableRequest, ask: AskMaster) -> pb.EnableResponse:
        if self.masters is None:
            raise PreconditionFailed("masters on an external etcd take no backups: use etcd's own snapshots")
        is_open = self.keys.trust.stage < MOVING
        if not is_open:
            await self.keys.wait_ready()
        answers = await asyncio.gather(*(self._check(*each, ask) for each in self.masters.items()))
        checks = dict(zip(self.masters, answers, strict=True))
        if found := list(obstacles(checks)):
            raise PreconditionFailed(f"{'; '.join(found)}. Nothing was changed")
        setting = await self._tried_setting(request)
        if await record.read_record(self.store) is None:
            # The user has just been shown all that backups save.
            await progress.note_full_coverage(self.store)
        response = await self._store(setting)
        log.info("backups are turned on", destination=response.destination)
        response.warnings.extend(doubts(checks, is_open=is_open))
        return response

    async def _tried_setting(self, request: pb.EnableRequest) -> pb.BackupSetting:
        stored = await record.read_record(self.store)
        is_restored = stored is not None and stored.cluster != self.cluster
        if is_restored and not request.HasField("setting"):
            setting = await self._stored_setting()
            return await self._with_password_of_past(setting, setting.password)
        setting = request.setting if request.HasField("setting") else await self._stored_setting()
        before = record.unsealed(stored, self.keys) if stored and not is_restored else None
        old_passwords = []
        if before and before.old_passwords and before.destination == setting.destination:
            # An unfinished change of the password goes on.
            old_passwords = [before.password, *before.old_passwords]
            setting.changed_series[:] = before.changed_series
        setting = record.with_password(setting, setting.password, old_passwords)
        await self._try_out(setting)
        return setting

    async def _with_password_of_past(self, setting: pb.BackupSetting, password: str) -> pb.BackupSetting:
        """For a restored cluster, whose setting has the password from the time of its backup."""
        setting = record.with_password(setting, password, old_passwords=())
        others = await self._try_out(setting, lists_series=True)
        past = [each for each in others if each.has_own_keys or not self.keys.keyring.secret_keys]
        if past and not any(each.has_known_password for each in past):
            raise PreconditionFailed(
                "the backups from which this cluster was restored have another password by now: give it to "
                "`orchestra backup password --password-file FILE`. Nothing was changed"
            )
        return setting

    async def change_password(self, request: pb.ChangePasswordRequest) -> pb.EnableResponse:
        if self.has_flags:
            raise PreconditionFailed(
                f"the masters read the password from their own files: {_REMOVE_FLAGS}, and run "
                "`orchestra backup enable` with the same destination and the old password first"
            )
        stored = await record.read_record(self.store)
        before = record.unsealed(stored, self.keys) if stored else None
        if stored is None or before is None:
            raise PreconditionFailed(
                "backups are off: run `orchestra backup enable` with the old password first"
            )
        if stored.cluster != self.cluster:
            # This may be a drill, so the backups are left alone.
            if request.series or request.old_password:
                raise PreconditionFailed("backups are paused: `orchestra backup enable` resumes them")
            setting = await self._with_password_of_past(before, request.password)
            value = record.sealed(setting, stored.cluster, self.keys).SerializeToString()
            await self.store.txn(Txn((), [Put(BACKUP_SETTING, value)]))
            return pb.EnableResponse(destination=stored.destination)
        old_passwords = before.password, request.old_password, *before.old_passwords
        setting = record.with_password(before, request.password, old_passwords)
        if not setting.old_passwords:
            raise PreconditionFailed("the backups have this password already")
        others = await self._try_out(setting, lists_series=True)
        chosen, warnings = series_to_change(others, {*request.series, *before.changed_series})
        if unknown := set(request.series) - set(chosen):
            raise PreconditionFailed(
                f"the old password opens no other series {min(unknown)[:40]!r}. Nothing was changed"
            )
        setting.changed_series[:] = chosen
        if await self._stored_setting() != before:
            raise PreconditionFailed("the setting of backups has changed meanwhile: try again")
        response = await self._store(setting)
        log.info("the password of backups is being changed")
        response.warnings.extend(warnings)
        return response

    async def _store(self, setting: pb.BackupSetting) -> pb.EnableResponse:
        """Stores a setting, and asks for a backup."""
        # Beginning a series deletes the request, so that comes first.
        await progress.load_progress(self.store, self.cluster, guards=())
        ledger = await progress.read_ledger(self.store, self.cluster)
        stored = record.sealed(setting, self.cluster, self.keys)
        # In one transaction, so that exactly one backup follows, and it has the new setting.
        put = Put(BACKUP_SETTING, stored.SerializeToString())
        ticket = await progress.add_request(self.store, pb.BackUpRequest(), ledger, put)
        return pb.EnableResponse(ticket=ticket, destination=stored.destination)

    async def disable(self) -> pb.DisableResponse:
        stored = await record.read_record(self.store)
        if stored is not None:
            await self.store.txn(Txn((), [DeleteRange(BACKUP_SETTING)]))
            log.info("the setting of backups is removed")
        if self.has_flags:
            raise PreconditionFailed(f"the leading master takes backups by its own flags: {_REMOVE_FLAGS}")
        return pb.DisableResponse(destination=stored.destination if stored else "")

    async def _check(self, name: str, address: str, ask: AskMaster) -> pb.MasterCheck | ApiError:
        if name == self.keys.name:
            return await self.check_master()
        try:
            return await ask(address, _ASK_SECONDS)
        except ApiError as error:
            return error

    async def _stored_setting(self) -> pb.BackupSetting:
        stored = await record.read_record(self.store)
        setting = record.unsealed(stored, self.keys) if stored else None
        if setting is None:
            why = "its key is lost" if stored else "none is stored"
            raise PreconditionFailed(
                f"no setting can be resumed, because {why}: "
                "run `orchestra backup enable DESTINATION --password-file FILE`"
            )
        return setting

    def _validated(self, setting: pb.BackupSetting) -> BackupSettings:
        try:
            settings = record.settings_of(setting)
            if isinstance(settings.location, Path) and self.keys.path is not None:
                validation.check_keys_are_outside(settings.location, self.keys.path)
        except UsageError as error:
            raise BadRequest(str(error)) from None
        return settings

    async def _try_out(
        self, setting: pb.BackupSetting, *, lists_series: bool = False
    ) -> Sequence[OtherSeries]:
        settings = self._validated(setting)
        series = (await progress.read_ledger(self.store, self.cluster)).series
        secret_keys = list(self.keys.keyring.secret_keys) if lists_series else None
        job = ProbeJob(settings.location, settings.password, series, list(setting.old_passwords), secret_keys)
        try:
            async with asyncio.timeout(_PROBE_SECONDS):
                return (await run_in_child(job)).other_series
        except (OrchestraError, OSError) as error:
            # Only the TimeoutError has no message.
            why = str(error) or f"{settings.location} has not answered within {_PROBE_SECONDS} s"
            raise PreconditionFailed(f"on master {self.keys.name}: {why}. Nothing was changed") from None
