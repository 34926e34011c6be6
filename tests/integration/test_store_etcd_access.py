"""Connecting to an etcd with TLS, client certificates or users, and the errors if one of them is wrong."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd import EtcdStore
from orchestra.store.kv.etcd.connection import ATTEMPT_SECONDS
from orchestra.store.kv.etcd_access import EtcdAccess
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.integration.etcd_server import EtcdServer
from tests.needs import require
from tests.waiting import DEADLINE_SECONDS, until, until_read

EVERYTHING = Range(b"\0", b"\0")
ROOT_USER = EtcdAccess(user="root", password="secret")


def openssl(*arguments: str) -> None:
    require("openssl")
    subprocess.run(["openssl", *arguments], check=True, capture_output=True, timeout=60)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """ca.crt; server, client and elsewhere (for another address), signed by it; stranger, self-signed."""
    folder = tmp_path_factory.mktemp("certificates")
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    for name in ("ca", "stranger"):
        files = ["-keyout", str(folder / f"{name}.key"), "-out", str(folder / f"{name}.crt")]
        openssl("req", "-x509", *key, *files, "-days", "30", "-subj", f"/CN={name}")
    for name, address in (
        ("server", "IP:127.0.0.1"),
        ("client", "DNS:client"),
        ("elsewhere", "DNS:elsewhere"),
    ):
        request, names = folder / f"{name}.csr", folder / f"{name}.ext"
        names.write_text(f"subjectAltName={address}\nextendedKeyUsage=serverAuth,clientAuth\n")
        files = ["-keyout", str(folder / f"{name}.key"), "-out", str(request)]
        openssl("req", *key, *files, "-subj", f"/CN={name}")
        signer = ["-CA", str(folder / "ca.crt"), "-CAkey", str(folder / "ca.key"), "-CAcreateserial"]
        files = ["-in", str(request), "-extfile", str(names), "-out", str(folder / f"{name}.crt")]
        openssl("x509", "-req", *signer, *files, "-days", "30")
    return folder


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Iterator[EtcdServer]:
    server = EtcdServer(tmp_path_factory.mktemp("secured"), certificates=certificates)
    server.start()
    yield server
    server.kill()


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    """An etcd with the users root and guest; guest may read and write keys with the prefix guest/ only."""
    server = EtcdServer(tmp_path_factory.mktemp("guarded"))
    server.start()
    for line in (
        "user add root:secret",
        "user grant-role root root",
        "user add guest:secret",
        "role add guests",
        "role grant-permission guests readwrite --prefix guest/",
        "user grant-role guest guests",
        "auth enable",
    ):
        etcdctl(server, *line.split())
    yield server
    server.kill()


def etcdctl(server: EtcdServer, *words: str) -> None:
    command = ["etcdctl", "--endpoints", server.address, *words]
    subprocess.run(
        command, check=True, capture_output=True, timeout=60, env={**os.environ, "ETCDCTL_API": "3"}
    )


def access(certificates: Path, *, authority: str = "ca", client: str = "client") -> EtcdAccess:
    def read(name: str) -> bytes:
        return (certificates / name).read_bytes() if client or name.startswith(authority) else b""

    return EtcdAccess(
        tls=True,
        authorities=read(f"{authority}.crt"),
        certificate=read(f"{client}.crt"),
        key=read(f"{client}.key"),
    )


async def refusal(server: EtcdServer, how: EtcdAccess) -> str:
    # Some refusals are retried for all of the time. On a busy machine the short one ends before any answer.
    for seconds in (2, 30):
        with pytest.raises(StoreUnavailable) as refused:
            await EtcdStore.open([server.address], access=how, timeout_seconds=seconds)
        if causes.TIMED_OUT not in str(refused.value):
            break
    assert "secret" not in str(refused.value)
    return str(refused.value)


async def works(store: EtcdStore) -> None:
    """Reads, writes and watches."""
    with store.watch(b"guest/a") as watch:
        written = await store.txn(Txn(success=(Put(b"guest/a", b"1"),)))
        batch = await until_read(watch, lambda batch: batch.events)
    assert batch.events[-1].kv.mod_revision == written.revision
    lease = await store.lease_grant(60)
    assert await store.lease_keep_alive(lease) == 60
    await store.lease_revoke(lease)


@pytest.fixture(params=[GRPCIO, HTTP2])
def either_engine(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    monkeypatch.setenv(ENGINE_VARIABLE, request.param)


@pytest.mark.usefixtures("either_engine")
async def test_tls_with_a_clients_certificate(secured: EtcdServer, certificates: Path) -> None:
    async with await EtcdStore.open(
        [secured.address], access=access(certificates), timeout_seconds=DEADLINE_SECONDS
    ) as store:
        await works(store)


@pytest.mark.usefixtures("either_engine")
async def test_errors_of_tls_connections_name_the_cause(
    secured: EtcdServer, guarded: EtcdServer, certificates: Path
) -> None:
    good = access(certificates)
    untrusted = await refusal(secured, access(certificates, authority="stranger"))
    assert "its certificate is not trusted" in untrusted
    assert "--etcd-cafile" in untrusted
    assert "https://" in await refusal(secured, EtcdAccess())
    for own in ("", "stranger"):
        assert "--etcd-certfile" in await refusal(secured, access(certificates, client=own))
    assert "does not speak TLS" in await refusal(guarded, good)


@pytest.mark.usefixtures("either_engine")
async def test_a_certificate_for_another_address(tmp_path: Path, certificates: Path) -> None:
    for name in ("ca.crt", "server.crt", "server.key"):
        (tmp_path / name).write_bytes((certificates / name.replace("server", "elsewhere")).read_bytes())
    server = EtcdServer(tmp_path / "etcd", certificates=tmp_path)
    server.start()
    try:
        assert "certificate is for another address" in await refusal(server, access(certificates))
    finally:
        server.kill()


async def test_a_write_waits_for_a_slow_login(guarded: EtcdServer) -> None:
    async with await EtcdStore.open(
        [guarded.address], access=ROOT_USER, timeout_seconds=DEADLINE_SECONDS
    ) as store:
        assert store._connection.login.invalidate_if_stale("etcdserver: invalid auth token")
        guarded.process.send_signal(signal.SIGSTOP)
        try:
            writing = asyncio.create_task(store.txn(Txn(success=(Put(b"slow", b"1"),))))
            await asyncio.wait([writing], timeout=ATTEMPT_SECONDS + 0.5)
        finally:
            guarded.process.send_signal(signal.SIGCONT)
        await writing
        assert [each.version for each in (await store.range(Range(b"slow"))).kvs] == [1]


async def test_a_user_whose_tokens_expire(guarded: EtcdServer) -> None:
    if subprocess.check_output(["etcd", "--version"], text=True).startswith("etcd Version: 3.4.16\n"):  # noqa: ASYNC221
        pytest.skip("this test hangs with conda-forge's etcd 3.4.16, and passes with Debian's 3.4.23")
    async with await EtcdStore.open(
        [guarded.address], access=ROOT_USER, timeout_seconds=DEADLINE_SECONDS
    ) as store:
        await works(store)
        login = store._connection.login
        # To etcd, an expired token is the same as an unknown one.
        login._token = (("token", "forgotten.1"),)
        await works(store)
        login._token = (("token", "forgotten.2"),)
        stream = store._open_stream(1)
        assert await stream.read()
        stream.close()
        assert "forgotten" not in login.metadata[0][1]
        # After a restart the member knows no tokens.
        guarded.kill()
        await until(lambda: not store._connection.endpoint.channel.is_connected)
        guarded.start()
        await works(store)
        # After a change of users, etcd refuses tokens of the old revision.
        etcdctl(guarded, "--user", "root:secret", "role", "add", "more")
        await works(store)


async def test_errors_of_users_name_the_cause(guarded: EtcdServer) -> None:
    assert "it requires a user: see --etcd-user" in await refusal(guarded, EtcdAccess())
    wrong = "the user or the password is wrong"
    assert wrong in await refusal(guarded, replace(ROOT_USER, password="other"))
    assert wrong in await refusal(guarded, replace(ROOT_USER, user="nobody"))
    assert "may not read and write all keys" in await refusal(guarded, replace(ROOT_USER, user="guest"))


async def test_a_user_without_authentication_is_ignored(tmp_path: Path) -> None:
    server = EtcdServer(tmp_path)
    server.start()
    try:
        async with await EtcdStore.open(
            [server.address], access=ROOT_USER, timeout_seconds=DEADLINE_SECONDS
        ) as store:
            await works(store)
            assert (await store.range(EVERYTHING)).count == 1
    finally:
        server.kill()
