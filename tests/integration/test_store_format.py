"""The store's format on an external etcd, and when a master joins."""

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import NewerFormat
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from orchestra.hosts.local.addresses import free_port
from orchestra.master.embedded_backend import open_embedded
from orchestra.master.etcd_backend import open_etcd
from orchestra.master.membership import join
from orchestra.migrations.store.runner import migrate
from orchestra.store.kv.etcd import EtcdElection, EtcdStore
from orchestra.store.kv.etcd.presence import PREFIX, MasterPresence
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.mvcc.store_format import FORMAT_KEY, STORE_FORMAT, checked_format, put_format
from tests.integration.access.secure_master import secure_master
from tests.unit.migrations.old_stores import add_old_forms, choose_ranges, objects_of
from tests.waiting import until


async def test_etcd_is_migrated_once_all_masters_are_new_and_refused_when_newer(etcd, tmp_path):
    parsed = parse(FLAGS, ["--data-dir", str(tmp_path), "--store", f"etcd://{etcd.address}", "--insecure"])
    settings = settings_of(parsed.options, parsed.given_flags)
    backend = await open_etcd(settings)
    store = backend.store
    try:
        await add_old_forms(store)
        # What a master of the last release announces.
        await store.txn(Txn(success=[Put(PREFIX + b"10.0.0.2:7070", b"m2", await store.lease_grant(3600))]))
        assert await backend.masters_not_ready() == ["m2"]
        async with Supervisor("m2") as supervisor:
            supervisor.start("presence", lambda: MasterPresence(store, "m2").keep("10.0.0.2:7070"))
            await until(backend.masters_not_ready, lambda names: not names)
        await migrate(objects_of(store), choose_ranges)
        assert checked_format((await store.range(Range(FORMAT_KEY))).kvs, "etcd") == STORE_FORMAT
        await store.txn(Txn(success=[put_format(STORE_FORMAT + 1)]))
    finally:
        await backend.close()
    with pytest.raises(NewerFormat, match="the store in etcd"):
        await open_etcd(settings)


async def test_only_the_master_at_an_address_is_deposed(etcd):
    async with (
        await EtcdStore.open([etcd.address]) as store,
        EtcdElection(store, "m2", "10.0.0.2:7070") as old,
    ):
        term = await old.won()
        new = EtcdElection(store, "m1", "10.0.0.1:7070")
        await new.depose("10.0.0.3:7070")
        assert (await store.txn(Txn(term.guards))).succeeded
        await new.depose("10.0.0.2:7070")
        assert not (await store.txn(Txn(term.guards))).succeeded


async def test_a_master_that_reads_only_older_formats_does_not_join(tmp_path, monkeypatch):
    monkeypatch.setattr(join, "STORE_FORMAT", STORE_FORMAT - 1)
    async with secure_master(tmp_path / "m1", "--name=m1") as master:
        flags = f"--name=m2 --data-dir={tmp_path}/m2 --peer-listen=127.0.0.1:{free_port()} --join={master.address}"
        parsed = parse(FLAGS, flags.split())
        with pytest.raises(NewerFormat, match=f"the cluster at {master.address} has format {STORE_FORMAT}"):
            await open_embedded(settings_of(parsed.options, parsed.given_flags))
        assert master.backend.names() == ("m1",)
