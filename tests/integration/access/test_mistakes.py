"""A slip in a flag or a variable gets a sentence, and loses nothing."""

import pytest
from cryptography import x509

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from tests.integration.access.secure_master import secure_master, typed


def settings(*words):
    parsed = parse(FLAGS, list(words))
    return settings_of(parsed.options, parsed.given_flags)


def test_a_damaged_join_variable_does_not_start_a_new_cluster(monkeypatch):
    monkeypatch.setenv("ORCHESTRA_JOIN", "rc1.abcdefgh@10.0.0.1:7070")
    with pytest.raises(UsageError, match="incomplete or damaged"):
        settings()


@pytest.mark.parametrize("name", ["db.example.com:2379", "https://db.example.com", "bücher.example"])
def test_a_name_that_no_certificate_can_have_is_refused(name):
    with pytest.raises(UsageError, match="--tls-san takes"):
        settings("--tls-san", name)


async def test_the_certificate_has_a_wildcard_name(tmp_path):
    async with secure_master(tmp_path, "--tls-san=*.example.com,fd00::1") as master:
        certificate = x509.load_pem_x509_certificate(master.backend.gate.keys.server_tls.certificate)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {"*.example.com", "fd00::1"} <= {str(each.value) for each in names}


async def test_a_backup_does_not_overwrite_its_own_keys(master, tmp_path):
    code, _, err = await master.run(f"snapshot save {tmp_path}/b --key-file {tmp_path}/m1/../b")
    assert code
    assert "names the backup itself" in err


async def test_a_named_key_file_never_loses_a_key(master, tmp_path):
    keys = tmp_path / "keys"
    for _ in range(2):
        await master.good("cluster rotate-secret-key")
        await master.good(f"snapshot save {tmp_path}/a --key-file {keys}")
    await master.good(f"snapshot save {tmp_path}/replaced")
    before = keys.read_bytes()
    async with secure_master(tmp_path / "other") as other:
        assert "earlier backups need" in (await other.run(f"snapshot save {tmp_path}/b --key-file {keys}"))[2]
        await other.good(f"snapshot save {tmp_path}/replaced")
    assert keys.read_bytes() == before


async def test_a_wrong_key_file_is_no_reason_to_remove_a_master(master, tmp_path):
    await master.good(f"snapshot save {tmp_path}/b")
    (tmp_path / "notes").write_text("mine")
    for line in (f"save {tmp_path}/b", f"restore {tmp_path}/b --data-dir {tmp_path}/new"):
        err = (await master.run(f"snapshot {line} --key-file {tmp_path}/notes"))[2]
        assert "name another --key-file" in err
    assert (tmp_path / "notes").read_text() == "mine"


@pytest.mark.parametrize("holder", ["user", "token"])
async def test_revoke_without_a_name_says_where_the_names_are(holder):
    assert f"orchestra {holder} list" in (await typed(f"{holder} revoke"))[2]
