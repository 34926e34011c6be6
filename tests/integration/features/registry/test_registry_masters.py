"""Images with three masters, on the embedded store and on etcd."""

import asyncio
import contextlib
import os
import shutil

import pytest

from orchestra.hosts.local.addresses import free_ports
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import digest_of
from tests.integration.access.secure_master import Callers, secure_master
from tests.integration.etcd_server import EtcdServer
from tests.integration.features.registry.calls import ask, pull, push
from tests.waiting import until


async def test_pieces_outlast_a_master_and_its_disk(tmp_path, caplog):
    names, ports = ("m1", "m2", "m3"), iter(free_ports(3))
    at, peers = {}, {name: f"127.0.0.1:{next(ports)}" for name in names}
    stacks = {name: contextlib.AsyncExitStack() for name in names}
    initial = ",".join(f"{name}={address}" for name, address in peers.items())

    async def start(name):
        flags = (
            f"--name={name} --peer-listen={peers[name]} --initial-cluster={initial} --token={'0123abcd' * 4}"
        )
        master = await stacks[name].enter_async_context(secure_master(tmp_path / name, *flags.split()))
        at[name] = master.address
        return master

    def holders(blob):
        return list(tmp_path.glob(f"*/registry/pieces/{digest_of(blob)}"))

    first, second = os.urandom(3 << 20), b"second"
    try:
        masters = await asyncio.gather(*map(start, names))
        await until(
            lambda: [set(each.backend.addresses()) for each in masters],
            lambda known: all(each == set(at.values()) for each in known),
        )
        # Files in place of the folders: no other master can store a piece.
        for name in ("m2", "m3"):
            (tmp_path / name / "registry").touch()
        with pytest.raises(RegistryError, match="no majority of masters has stored"):
            await push(at["m1"], "web:1", first)
        assert (await ask(at["m1"], "HEAD", f"web/blobs/{digest_of(first)}")).status == 404
        (tmp_path / "m2/registry").unlink()
        await push(at["m1"], "web:1", first)
        await stacks["m1"].aclose()
        shutil.rmtree(tmp_path / "m1/registry")
        (tmp_path / "m3/registry").unlink()
        await masters[2].until_roles()
        assert await pull(at["m3"], "web:1") == first
        await push(at["m3"], "web:2", second)
        await start("m1")
        await until(lambda: (len(holders(first)), len(holders(second))), lambda counts: counts == (3, 3))
    finally:
        await asyncio.gather(*(each.aclose() for each in stacks.values()))
    # The last master may stop during a fetch.
    assert "image-copies" not in [getattr(each, "values", {}).get("actor") for each in caplog.records]


async def test_a_push_brings_back_what_a_backup_lacks(master, tmp_path):
    await push(master.address, "web:1", b"one")
    shutil.rmtree(tmp_path / "m1/registry")
    # After a 404 nodes would run Docker Hub's image of that name.
    lost = await ask(master.address, "GET", "web/manifests/1")
    assert lost.status == 503
    assert b"push the image again" in lost.body
    assert (await ask(master.address, "HEAD", f"web/blobs/{digest_of(b'one')}")).status == 404
    await push(master.address, "web:1", b"one")
    assert await pull(master.address, "web:1") == b"one"


async def test_masters_on_etcd_copy_their_images_and_outlast_a_master(tmp_path):
    (tmp_path / "etcd").mkdir()
    etcd, blob = EtcdServer(tmp_path / "etcd"), os.urandom(1 << 20)
    etcd.start()
    store, folder = f"etcd://{etcd.address}", tmp_path / "cluster"

    def holders():
        return sorted(each.parts[-3] for each in folder.glob(f"*/*/pieces/{digest_of(blob)}"))

    try:
        async with (
            LocalCluster(0, masters=3, port=0, store=store, data_dir=folder, keep=False) as cluster,
            contextlib.AsyncExitStack() as stack,
        ):
            at = cluster.servers
            callers = {name: Callers(address, stack) for name, address in at.items()}
            for each in callers.values():
                await each.until_roles()
            # A user's context has the addresses that agents are told too.
            await until(
                lambda: callers["m1"].good("user create ada"),
                lambda context: all(address in context for address in at.values()),
            )
            await push(at["m1"], "web:1", blob)
            assert len(holders()) >= 2
            cluster.kill(cluster.masters["m1"])
            assert await pull(at["m3"], "web:1") == blob
            await push(at["m2"], "web:2", b"second")
            assert await pull(at["m3"], "web:2") == b"second"
            await until(holders, lambda found: found == ["registry-m1", "registry-m2", "registry-m3"])
    finally:
        etcd.kill()
