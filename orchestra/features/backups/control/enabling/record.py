"""The setting's record in the store. It is no API object, so no role but cluster-admin reaches it."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.features.backups.control import validation
from orchestra.features.backups.control.credentials import S3Credentials
from orchestra.features.backups.control.settings import (
    KEEP,
    KEEP_PERIODS,
    BackupSettings,
    Location,
    PasswordChange,
    Periods,
    looks_like_address,
)
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.ledger_v1_pb2 import BackupSetting, Problem, StoredSetting
from orchestra.pb.trust_v1_pb2 import MOVING
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.security.pki.encryption import seal, unseal
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import KeyValue, Range

_BYTES_MAX: Final = 512 << 10


def settings_of(setting: BackupSetting) -> BackupSettings:
    """Validates a setting. Raises: UsageError, which quotes no secret."""
    if setting.ByteSize() > _BYTES_MAX:
        raise UsageError(f"the setting has more than {_BYTES_MAX} bytes: use a shorter --s3-ca-file")
    password = setting.password
    if not password or not password.isprintable() or password != password.strip():
        raise UsageError("the backups' password must be one line of text, without spaces around it")
    periods = Periods(setting.keep_weekly, setting.keep_monthly)
    if setting.keep == KEEP and not (setting.HasField("keep_weekly") or setting.HasField("keep_monthly")):
        # A setting that 0.7.0 has stored does not tell the default from a choice of the same number.
        periods = KEEP_PERIODS
    validation.check_retention(setting.keep, periods, setting.keep_deleted_seconds, "--")
    change = PasswordChange(tuple(setting.old_passwords), tuple(setting.changed_series))
    return BackupSettings(
        validation.parse_backup_schedule(setting.schedule, setting.time_zone, "--"),
        _location_of(setting),
        setting.keep,
        setting.images,
        setting.volumes,
        keep_deleted_seconds=setting.keep_deleted_seconds,
        password=password,
        password_change=change if change.old_passwords else None,
        keep_periods=periods,
    )


def _location_of(setting: BackupSetting) -> Location:
    text = setting.destination
    location = validation.parse_location(text, setting.s3_endpoint, setting.s3_region)
    if isinstance(location, Path):
        if not text.startswith("/") or looks_like_address(text) or not text.isprintable():
            raise UsageError(
                "the destination is the absolute path of a folder on the masters, or s3://BUCKET/FOLDER"
            )
        return location
    keys = setting.s3_access_key, setting.s3_secret_key, setting.s3_session_token
    if not (setting.s3_access_key and setting.s3_secret_key and "".join(keys).isprintable()):
        raise UsageError("s3:// needs an access key and a secret key, each on one line")
    return replace(location, credentials=S3Credentials(*keys), authorities=setting.s3_authorities)


def with_password(setting: BackupSetting, password: str, old_passwords: Iterable[str]) -> BackupSetting:
    """Returns a copy, whose next backup replaces the old passwords in the destination."""
    changed = BackupSetting()
    changed.CopyFrom(setting)
    changed.password = password
    changed.old_passwords[:] = sorted(set(old_passwords) - {"", password})
    if not changed.old_passwords:
        changed.ClearField("changed_series")
    return changed


def newest_key_number(keys: MasterKeys) -> int:
    """Returns the `StoredSetting.secret_key` for a write. As with Secrets, encryption begins at MOVING."""
    return len(keys.keyring.secret_keys) if keys.trust.stage >= MOVING else 0


def sealed(setting: BackupSetting, cluster: str, keys: MasterKeys) -> StoredSetting:
    content = setting.SerializeToString()
    number = newest_key_number(keys)
    if number:
        content = seal(keys.keyring.secret_keys[number - 1], content, BACKUP_SETTING)
    destination = str(_location_of(setting))
    return StoredSetting(cluster=cluster, destination=destination, secret_key=number, setting=content)


def unsealed(stored: StoredSetting, keys: MasterKeys) -> BackupSetting | None:
    """Returns None if this master lacks the key, as after a restore with --no-keys."""
    content = stored.setting
    try:
        if stored.secret_key:
            content = unseal(keys.keyring.secret_keys[stored.secret_key - 1], content, BACKUP_SETTING)
        return BackupSetting.FromString(content)
    except (IndexError, ValueError, *PARSE_ERRORS):
        return None


def pause_warning(stored: StoredSetting, cluster: str, *, is_readable: bool) -> Problem | None:
    """Returns why no backups are taken with a stored setting, or None if they are."""
    if not is_readable:
        cause = "the leading master lacks the key that decrypts their setting"
        remedy = "Run `orchestra backup enable DESTINATION --password-file FILE`."
    elif stored.cluster != cluster:
        cause = "this cluster was restored from a backup"
        remedy = "Once its volumes are back, `orchestra backup enable` resumes them."
    else:
        return None
    text = f"Backups to {stored.destination} are paused, because {cause}."
    return Problem(id="backups/paused", text=text, remedy=remedy, is_warning=True)


async def read_entry(store: Store) -> KeyValue | None:
    """Reads the record from the leader's own copy of the store. Raises: StoreUnavailable."""
    return next(iter((await store.range(Range(BACKUP_SETTING, serializable=True))).kvs), None)


async def read_record(store: Store) -> StoredSetting | None:
    entry = await read_entry(store)
    return StoredSetting.FromString(entry.value) if entry else None
