"""The decisions about the stored setting of backups."""

import pytest

from orchestra.base.errors import Unavailable, UsageError
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.enabling.switch import doubts, obstacles
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.pb.ledger_v1_pb2 import BackupSetting, MasterCheck, StoredSetting
from orchestra.security.access.keyring.master_keys import MasterKeys

FIELDS = {
    "destination": "s3://b/home/",
    "password": "hunter2",
    "schedule": "@daily",
    "s3_endpoint": "https://nas.example",
    "s3_region": "r",
    "s3_access_key": "a",
    "s3_secret_key": "hunter2",
}
SETTING = BackupSetting(**FIELDS)


def keys_with(*secret_keys):
    stored = trust.MasterKeys(
        trust=trust.Trust(stage=trust.SECURE), keyring=trust.Keyring(secret_keys=secret_keys)
    )
    return MasterKeys("m1", None, (), stored)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"password": ""}, "one line of text"),
        ({"password": "hunter2\n"}, "one line of text"),
        ({"keep": -1}, "--keep must not"),
        ({"time_zone": "Mars"}, "--time-zone: unknown"),
        ({"destination": "backups"}, "absolute path"),
        ({"destination": "me:hunter2@nas:x"}, "absolute path"),
        ({"destination": "//nas/x"}, "absolute path"),
        ({"s3_endpoint": "https://me:hunter2@nas.example"}, "without a user"),
        ({"s3_secret_key": ""}, "a secret key"),
        ({"s3_session_token": "hunter2\r\n"}, "on one line"),
        ({"s3_authorities": "x" * (1 << 20)}, "more than"),
    ],
)
def test_mistakes(fields, said):
    with pytest.raises(UsageError, match=said) as raised:
        record.settings_of(BackupSetting(**FIELDS | fields))
    assert "hunter2" not in str(raised.value)


def test_printed_settings_have_no_secrets():
    assert "hunter2" not in repr(record.settings_of(SETTING))


def test_only_the_clusters_keys_decrypt_the_record():
    first, second = b"1" * 32, b"2" * 32
    stored = record.sealed(SETTING, "c", keys_with(first))
    assert b"hunter2" not in stored.SerializeToString()
    assert stored.destination == "s3://b/home"
    assert record.unsealed(stored, keys_with(first, second)) == SETTING
    assert record.unsealed(stored, keys_with(second)) is None
    assert record.unsealed(stored, keys_with()) is None


def test_a_setting_is_paused_in_another_cluster_and_without_its_key():
    stored = StoredSetting(cluster="c", destination="/b")
    assert record.pause_warning(stored, "c", is_readable=True) is None
    assert "resumes" in record.pause_warning(stored, "restored", is_readable=True).remedy
    assert "DESTINATION" in record.pause_warning(stored, "restored", is_readable=False).remedy


def test_a_silent_master_is_only_a_doubt():
    checks = {"good": MasterCheck(), "down": Unavailable("no answer")}
    assert list(obstacles(checks)) == []
    (doubt,) = doubts(checks, is_open=False)
    assert "master down does not answer" in doubt


@pytest.mark.parametrize(
    ("fields", "periods"),
    [({"keep": 7}, (5, 6)), ({"keep": 3}, (0, 0)), ({"keep": 7, "keep_weekly": 0}, (0, 0))],
)
def test_a_stored_default_of_seven_gains_weeks_and_months(fields, periods):
    assert record.settings_of(BackupSetting(**FIELDS | fields)).keep_periods == periods
