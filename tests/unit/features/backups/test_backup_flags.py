"""The flags and the credentials of scheduled backups. Nothing here connects."""

import shlex

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from orchestra.features.backups.control.credentials import S3Credentials, load_credentials, load_password


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("--backup-schedule @hourly", "needs --backup-to"),
        ("--backup-to b --backup-schedule daily", "--backup-schedule: expected 5 fields"),
        ("--backup-to b --backup-schedule '0 0 31 2 *'", "never comes"),
        ("--backup-to b --backup-time-zone Mars", "--backup-time-zone: unknown"),
        ("--backup-to b --backup-keep -1", "negative"),
        ("--backup-to b --backup-keep-deleted=-1h", "negative"),
        ("--backup-to b --backup-keep-weekly=-1", "negative"),
        ("--backup-to b --backup-keep 0 --backup-keep-monthly 3", "keeps all"),
        *(
            (f"--backup-to {text}", "s3://BUCKET/FOLDER")
            for text in (
                "sftp://nas/x",
                "s3:/x",
                "s3//x",
                "b2:x",
                "me:hunter2@nas:x",
                "~/x",
                "$HOME/x",
                "//nas/x",
            )
        ),
        ("--backup-to b --data-dir b/m1", "holds the master's keys"),
        ("--backup-to b --key-file b/keys", "holds the master's keys"),
        ("--backup-to b --s3-region r", "needs --backup-to s3://"),
        ("--backup-to b --store etcd://127.0.0.1:1", "for the embedded store"),
        ("--backup-to s3://me:hunter2@b", "s3://BUCKET/FOLDER"),
        ("--backup-to s3://b/../c", "s3://BUCKET/FOLDER"),
        ("--backup-to s3://b", "needs --s3-endpoint"),
        ("--backup-to s3://b --s3-endpoint http://me:hunter2@127.0.0.1:1", "without a user"),
        ("--backup-to s3://b --s3-endpoint http://127.0.0.1:1", "needs credentials"),
    ],
)
def test_mistakes(line, said, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID", raising=False)
    parsed = parse(FLAGS, shlex.split(line))
    with pytest.raises(OrchestraError, match=said) as raised:
        settings_of(parsed.options, parsed.given_flags)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    "text",
    [
        "# ours\nAWS_ACCESS_KEY_ID=a\r\nexport AWS_SECRET_ACCESS_KEY='b/+='\n",
        "[default]\naws_access_key_id = a\naws_secret_access_key = b/+=\n[other]\naws_access_key_id = c\n",
    ],
)
def test_forms_of_credentials(text, tmp_path):
    (tmp_path / "s3").write_text(text)
    assert load_credentials(str(tmp_path / "s3")) == S3Credentials("a", "b/+=", "")


@pytest.mark.parametrize(
    ("line", "keep", "periods"),
    [
        ("", 7, (5, 6)),
        ("--backup-keep 7", 7, (0, 0)),
        ("--backup-keep-monthly 12", 7, (5, 12)),
        ("--backup-keep 14 --backup-keep-weekly 5", 14, (5, 0)),
    ],
)
def test_an_explicit_keep_keeps_only_what_is_named(line, keep, periods):
    parsed = parse(FLAGS, ["--backup-to=b", *line.split()])
    settings = settings_of(parsed.options, parsed.given_flags).backups
    assert (settings.keep, settings.keep_periods) == (keep, periods)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_credentials_and_passwords_that_windows_has_saved(tmp_path, encoding):
    file = tmp_path / "secret"
    file.write_text("AWS_ACCESS_KEY_ID=a\r\nAWS_SECRET_ACCESS_KEY=b\r\n", encoding)
    assert load_credentials(str(file)).access_key == "a"
    file.write_text("größe\r\n", encoding)
    assert load_password(str(file)) == "größe"
    file.write_text("größe\r\n", "cp1252")
    with pytest.raises(OrchestraError, match="secret:1: not UTF-8"):
        load_password(str(file))
