"""Secrets and keys on disks and in backups, and etcdctl with credentials."""

import asyncio
import json
import os

import pytest

from orchestra.base.clock import SystemClock
from orchestra.base.errors import OrchestraError
from orchestra.client import Credentials
from orchestra.features.backups.control.local_snapshots import LocalSnapshots
from orchestra.objects.kinds import POD, STORAGE_VERSION_MIGRATION
from orchestra.pb import core
from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.security.access.encryption.encrypted_store import key_number
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.integration.access.secure_master import files_with, secure_master, typed
from tests.integration.scripted_agent import pod_on
from tests.needs import needs
from tests.unit.objects.custom.samples import manifest
from tests.waiting import until

CREATE = "create secret generic s --from-literal=k=correct-horse"


async def value_in(master):
    return (await master.owner.get("secret", "default", "s")).data["k"]


async def test_no_file_shows_a_secret_and_a_backup_opens_with_its_keys_or_later_ones(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        ada = await master.user("ada")
        await master.good(CREATE)
        await master.good(f"snapshot save {tmp_path}/first")
        await master.good("cluster rotate-secret-key")
        (stored,) = (await master.backend.store.range(Range(b"/registry/secrets/default/s"))).kvs
        assert key_number(stored.value) == 2
        await master.good("cluster rotate-authority")
        await master.good("cluster rotate-authority --finish")
        ada = ada._replace(authorities=await master.owner.authorities())
        raw = core.Secret(metadata={"name": "raw", "namespace": "default"}, data={"k": b"correct-horse"})
        await master.stub(etcd, "KV", Credentials(), master.etcd).Put(
            etcd.PutRequest(key=b"/registry/secrets/default/raw", value=raw.SerializeToString())
        )
        assert (await master.owner.get("secret", "default", "raw")).data == raw.data
        await master.good(f"snapshot save {tmp_path}/second")
    assert not files_with(tmp_path, b"correct-horse", b"Y29ycmVjdC1ob3JzZQ", ada.token.encode())
    assert sorted(files_with(tmp_path, b"PRIVATE KEY")) == ["first.keys", "master.keys", "second.keys"]
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*.keys")} == {0o600}
    restore = f"snapshot restore --data-dir {tmp_path}/new --key-file {tmp_path}"
    assert "has older keys" in (await typed(f"{restore}/first.keys {tmp_path}/second"))[2]
    assert "does not exist" in (await typed(f"{restore}/none {tmp_path}/second"))[2]
    assert (await typed(f"{restore}/second.keys {tmp_path}/first"))[0] == 0
    async with secure_master(tmp_path / "new") as master:
        await master.good("cluster rotate-secret-key")
        assert await value_in(master) == b"correct-horse"
        assert (await master.client(ada).whoami()).name == "ada"


async def test_a_storage_version_migration_encrypts_with_the_newest_key(master):
    async def stored():
        return (await master.backend.store.range(Range(b"/registry/secrets/default/s"))).kvs[0]

    await master.good(CREATE)
    under_first_key = await stored()
    await master.good("cluster rotate-secret-key")
    await master.backend.store.txn(Txn(success=[Put(under_first_key.key, under_first_key.value)]))
    migration = {"metadata": {"name": "m"}, "spec": {"resource": {"resource": "secrets"}}}
    await master.owner.create(STORAGE_VERSION_MIGRATION.message(**migration))
    await master.good("wait --for=condition=Succeeded storageversionmigration/m")
    assert key_number((await stored()).value) == 2
    assert await value_in(master) == b"correct-horse"


async def test_a_backup_whose_keys_are_lost_gives_back_everything_but_secrets(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        for line in (
            CREATE,
            "create configmap c",
            "user create ada",
            f"snapshot save {tmp_path}/backup --no-keys",
        ):
            await master.good(line)
    assert (
        "Secrets are left out"
        in (await typed(f"snapshot restore {tmp_path}/backup --data-dir {tmp_path}/new --no-keys"))[2]
    )
    async with secure_master(tmp_path / "new") as master:
        assert (
            await master.good("get cm,secrets -o name --field-selector metadata.name!=kube-root-ca.crt")
            == "configmap/c\n"
        )
        assert not await master.owner.list_credentials()
        await master.good(CREATE)
    assert not files_with(tmp_path, b"correct-horse")
    with pytest.raises(OrchestraError, match="keys of an earlier cluster"):
        async with secure_master(tmp_path / "third", f"--key-file={tmp_path}/m1/master.keys"):
            pass


async def test_further_resources_are_encrypted_and_come_back_from_a_backup(tmp_path):
    (tmp_path / "crd.json").write_text(json.dumps(manifest()))
    async with secure_master(tmp_path / "m1", "--audit-level=request") as master:
        await master.good(f"apply -f {tmp_path}/crd.json")
        await master.good("wait crd/widgets.example.com --for condition=Established")
        await master.good("create configmap c --from-literal=k=correct-horse")
        widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}}
        (file := tmp_path / "widget.json").write_text(json.dumps(widget | {"spec": "audited"}))
        await master.good(f"apply -f {file}")
        assert "not the full name" in (await master.run("cluster encrypt widgets"))[2]
        await master.good("cluster encrypt cm *.example.com")
        assert "configmaps, *.example.com" in await master.good("cluster status")
        file.write_text(json.dumps(widget | {"spec": "battery-staple"}))
        await master.good(f"apply -f {file}")
        file.unlink()
        await master.good("cluster rotate-secret-key")
        # The Gateway API's kinds have no CustomResourceDefinition.
        route = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "TCPRoute", "metadata": {"name": "r"}}
        file.write_text(
            json.dumps(route | {"spec": {"rules": [{"backendRefs": [{"name": "db", "port": 1}]}]}})
        )
        await master.good(f"apply -f {file}")
        assert "2 custom kinds with 2 objects" in await master.good(f"snapshot save {tmp_path}/backup")
    assert not files_with(tmp_path, b"battery-staple")
    assert "audit.log" in files_with(tmp_path, b'"spec":"audited"')
    assert b"correct-horse" not in (tmp_path / "backup").read_bytes()
    restore = f"snapshot restore {tmp_path}/backup --data-dir {tmp_path}"
    assert "configmaps, *.example.com are left out" in (await typed(f"{restore}/bare --no-keys"))[2]
    assert (await typed(f"{restore}/new"))[0] == 0
    async with secure_master(tmp_path / "new") as master:
        assert "battery-staple" in await master.good("get widget w -o yaml")
        assert "name: db" in await master.good("get tcproute r -o yaml")
        assert "correct-horse" in await master.good("get configmap c -o yaml")


async def test_a_master_without_its_keys_does_not_open_up(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await master.good(CREATE)
        await master.good(f"snapshot save {tmp_path}/backup")
    async with secure_master(tmp_path / "other") as other:
        await other.good("cluster rotate-secret-key")
    keys = tmp_path / "m1" / "master.keys"
    for damage, why in (
        (lambda: keys.write_bytes(b""), "are damaged"),
        (lambda: (tmp_path / "other" / keys.name).rename(keys), "another cluster"),
        (keys.unlink, "keys are not there"),
    ):
        damage()
        with pytest.raises(OrchestraError, match=why):
            async with secure_master(tmp_path / "m1"):
                pass
    (tmp_path / "backup.keys").rename(keys)
    async with secure_master(tmp_path / "m1", "--insecure") as master:
        assert await value_in(master) == b"correct-horse"
        assert "secure: every caller" in await master.good("cluster status")


async def test_closing_a_cluster_takes_its_secrets_out_of_files_and_backups(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.delenv("ORCHESTRA_RPC_ENGINE", raising=False)
    async with secure_master(tmp_path / "m1", "--insecure") as master:
        await master.good(CREATE)
        assert "orchestra cluster secure" in (await master.run("token create"))[2]
        await master.good(f"snapshot save {tmp_path}/before")
        await LocalSnapshots(
            tmp_path / "m1/local-snapshots", master.backend.member, SystemClock()
        ).save_if_due()
        assert files_with(tmp_path / "m1/local-snapshots", b"correct-horse")
        await master.good("cluster secure --prepare")
        assert (await master.owner.whoami()).name == "system:unsecured"
        await master.good("cluster secure")
        assert (await master.owner.whoami()).name.startswith("system:local:")
        await master.good(f"snapshot save {tmp_path}/after")

        await until(
            lambda: files_with(tmp_path / "m1", b"correct-horse"),
            lambda files: not files,
            retry_on=FileNotFoundError,
        )
    async with secure_master(tmp_path / "m1") as master:
        assert await value_in(master) == b"correct-horse"
    assert [b"correct-horse" in (tmp_path / name).read_bytes() for name in ("before", "after")] == [
        True,
        False,
    ]


async def test_files_with_plain_secrets_are_replaced_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.delenv("ORCHESTRA_RPC_ENGINE", raising=False)
    data_dir = tmp_path / "m1"
    marker = data_dir / "plain-secrets-remain"
    async with secure_master(data_dir, "--insecure") as master:
        await master.good("cluster secure --prepare")
        await until(marker.exists)
        await master.good("cluster secure")
        await until(lambda: not marker.exists())
        # Recreate what a crash in the last step leaves: the marker, and a compacted value in the log's files.
        store = master.backend.store
        await store.txn(Txn(success=[Put(b"secret", b"correct-horse")]))
        await store.compact((await store.txn(Txn(success=[Put(b"secret", b"encrypted")]))).revision)
    marker.touch()
    assert files_with(data_dir, b"correct-horse")
    async with secure_master(data_dir):
        await until(lambda: not marker.exists())
    assert not files_with(data_dir, b"correct-horse")


async def test_closing_a_cluster_without_the_peer_rule_keeps_its_owner_in(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.delenv("ORCHESTRA_RPC_ENGINE", raising=False)
    async with secure_master(tmp_path / "m1", "--insecure", "--trust-local=false") as master:
        await master.good("cluster secure")
        assert "admin-" in await master.good("auth whoami")


@needs("etcdctl")
async def test_etcdctl_calls_with_a_certificate_or_a_password(master, tmp_path):
    await master.good("create clusterrole app --verb * --resource keys.orchestra.dev --resource-name app/")
    await master.good("create clusterrolebinding app --clusterrole app --user app")
    token = (
        (await master.good(f"user create app --certificate-dir {tmp_path}")).split("token: ")[1].split()[0]
    )

    async def etcdctl(line):
        process = await asyncio.create_subprocess_exec(
            "etcdctl", f"--endpoints=https://{master.etcd}", "--cacert=ca.crt", "--dial-timeout=60s", "--command-timeout=60s", *line.split(),
            cwd=tmp_path, env={"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}, stdout=-1, stderr=-2,
        )  # fmt: skip
        return (await process.communicate())[0].decode()

    certificate, password = "--cert=client.crt --key=client.key", f"--user=app:{token}"
    for how in (certificate, password):
        assert await etcdctl(f"{how} put app/k v") == "OK\n"
        assert await etcdctl(f"{how} get --prefix app/") == "app/k\nv\n"
        assert "permission denied" in await etcdctl(f"{how} get --prefix /")
    assert "authentication failed" in await etcdctl("--user=app:wrong get app/k")
    await master.good("cluster rotate-authority")
    assert await etcdctl(f"{certificate} put app/k v") == "OK\n"
    await master.good("cluster rotate-authority --finish")
    assert "retired authority" in await etcdctl(f"{certificate} put app/k v")
    assert await etcdctl(f"{password} put app/k v") == "OK\n"


async def test_a_secret_that_does_not_decrypt_is_named_and_stops_nothing(tmp_path):
    async with secure_master(tmp_path) as master:
        await master.good("create secret generic s --from-literal=k=v")
        (secret,) = (await master.backend.store.range(Range(b"/registry/secrets/default/s"))).kvs
        await master.backend.store.txn(Txn((), [Put(secret.key, secret.value[:-1])]))
    async with secure_master(tmp_path) as master:
        await master.good("create deployment web -- true")
        await until(lambda: master.owner.list("pods", "default"), lambda found: found.items)
        await until(lambda: master.run("events --for secret/s"), lambda said: "does not decrypt" in said[1])
        assert "orchestra delete secret s -n default" in (await master.run("get secrets"))[2]
        await master.good("delete secret s")
        await master.good("create secret generic s --from-literal=k=v")


async def test_encrypted_pods_are_listed_by_their_node(tmp_path):
    async with secure_master(tmp_path) as master:
        await master.good("cluster encrypt pods")
        for name in "ab":
            await master.owner.create(pod_on("n1", name))
            assert name in [
                each.metadata.name for each in await master.owner.list(POD, "", fields="spec.nodeName=n1")
            ]
