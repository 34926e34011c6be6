"""`orchestra config kubeconfig`: the file that it writes, and kubectl with it while masters fail."""

import asyncio
import json
import os
import shutil
import signal
import ssl

import pytest

from orchestra.base.errors import Forbidden
from orchestra.cli.kubeconfig.plugin import PortTaken, ask_forwarder
from orchestra.cli.kubeconfig.profiles import load_profile
from orchestra.client import Client, Credentials
from orchestra.objects.syntax.documents import read_value
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.test_cluster_ranges import until_api_endpoints
from tests.waiting import DEADLINE_SECONDS, until

OTHERS = """\
# Zoë's clusters
kind: Config
current-context: work
clusters: [{name: work, cluster: {server: "https://work", unknown: [1, "on"]}}]
users: [{name: work, user: {password: "0123", username: Zoë}}]
contexts: [{name: work, context: {cluster: work, user: work}}]
"""


@pytest.fixture
async def kubectl(tmp_path, monkeypatch):
    """A user's shell with an empty kubeconfig. Its forwarders end with their profiles."""
    shell = Kubectl(tmp_path / "home", "", b"", "")
    shell.kubeconfig.unlink()
    for name in ("HOME", "KUBECONFIG"):
        monkeypatch.setenv(name, shell.environment[name])
    for name in ("ORCHESTRA_CONFIG", "ORCHESTRA_SERVER"):
        monkeypatch.delenv(name, raising=False)
    yield shell
    shutil.rmtree(shell.folder / ".orchestra", ignore_errors=True)


async def test_the_owner_gets_one_user_and_the_file_loses_nothing(tmp_path, kubectl):
    file = kubectl.kubeconfig
    async with secure_master(tmp_path / "m1") as master:
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            file.write_bytes(OTHERS.encode(encoding))
            file.chmod(0o644)
            said = await master.good("config kubeconfig --name home")
            assert "kubectl config use-context work" in said
            before, after = read_value(OTHERS.encode()), read_value(file.read_bytes())
            assert all(after[part][:1] == before[part] for part in ("clusters", "users", "contexts"))
            assert OTHERS.encode(encoding) in [each.read_bytes() for each in file.parent.glob("*.bak")]
            assert file.stat().st_mode & 0o777 == 0o600
        await kubectl.good("config set-context --current --namespace kube-public")
        await master.good("config kubeconfig --name home")
        assert read_value(file.read_bytes())["contexts"][0]["context"]["namespace"] == "kube-public"
        assert (
            read_value((await master.good("config kubeconfig --kubeconfig -")).encode())["kind"] == "Config"
        )
        assert len(await master.owner.list_credentials()) == 1
        for finish in (False, True):
            await master.owner.rotate_authority(finish=finish)
        assert "system:masters" in await kubectl.good("auth whoami")

        for content, flags, why in (
            (file.read_bytes(), "--name work", 'another cluster named "work"'),
            ("a: é".encode("latin-1"), "", "unchanged"),
            (b"clusters: [", "", "unchanged"),
            (b"kind: Pod", "", "no kubeconfig"),
        ):
            file.write_bytes(content)
            code, _, err = await master.run(f"config kubeconfig {flags}")
            assert (code, why in err, file.read_bytes()) == (1, True, content)


async def test_a_user_brings_the_credentials_of_its_context(tmp_path, kubectl):
    async with secure_master(tmp_path / "m1") as master:
        (tmp_path / "ada").write_text(await master.good(f"user create ada --certificate-dir {tmp_path}/pem"))
        await typed(f"config import {tmp_path}/ada")
        certificate = f"--client-certificate {tmp_path}/pem/client.crt --client-key {tmp_path}/pem/client.key"
        for flags in ("", f"{certificate} --master 127.0.0.1:1,{master.address}"):
            assert '"orchestra-ada"' in (await typed(f"config kubeconfig {flags}"))[1]
            user = json.loads(await kubectl.good("auth whoami -o json"))["status"]["userInfo"]
            assert (user["username"], "extra" in user) == ("ada", bool(flags))
        assert len(await master.owner.list_credentials()) == 1


async def test_kubectl_outlives_each_master_and_a_frozen_one(kubectl):
    async with cluster_of(0, masters=3, keep=False) as (cluster, client):
        await until_api_endpoints(client, cluster.servers.values())
        first = next(iter(cluster.servers.values()))
        code, _, err = await typed(f"config kubeconfig --server {first} {PATIENT_COMMAND}")
        assert (code, err) == (0, "")
        await kubectl.good("get --raw /api")
        (path,) = map(str, kubectl.folder.glob(".orchestra/kubeconfig/*.json"))
        port = load_profile(path).port

        # The forwarder runs as the master's user, and must not lend that to whoever connects to it.
        async with Client(
            f"127.0.0.1:{port}", credentials=Credentials(await client.authorities())
        ) as stranger:
            with pytest.raises(Forbidden, match="only root and the master's own user"):
                await stranger.whoami()

        tls = ssl.create_default_context(cadata=(await client.authorities()).decode())
        token = load_profile(path).token
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
        writer.write(
            f"GET /api/v1/pods?watch=1 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n\r\n".encode()
        )
        assert b"200" in await reader.readline()
        # The forwarder has taken the master that answered first.
        authorities, watched = await client.authorities(), []
        for name, address in cluster.servers.items():
            direct = Kubectl(kubectl.folder / name, address, authorities, token)
            if "apiserver_longrunning_requests 1" in await direct.good("get --raw /metrics"):
                watched.append(cluster.masters[name].pid)
        (frozen,) = watched
        os.kill(frozen, signal.SIGSTOP)
        try:
            await asyncio.wait_for(reader.read(), DEADLINE_SECONDS)
            await kubectl.good("get --raw /api")
        finally:
            os.kill(frozen, signal.SIGCONT)
            writer.transport.abort()

        for name, master in cluster.masters.items():
            cluster.kill(master)
            await until_api_endpoints(
                client, [each for other, each in cluster.servers.items() if other != name]
            )
            await kubectl.good(f"create configmap without-{name}")
            await cluster.restart(master)
            await until_api_endpoints(client, cluster.servers.values())
    assert "no master answers" in (await kubectl.run("get --raw /api")).err
    os.unlink(path)
    await until(
        lambda: asyncio.to_thread(ask_forwarder, path, port),
        lambda problem: problem is None,
        retry_on=PortTaken,
    )


async def test_an_open_cluster_works_with_one_address_and_with_several(tmp_path, kubectl):
    async with secure_master(tmp_path / "m1", "--insecure") as master:
        for flags in ("", f"--master 127.0.0.1:1,{master.address}"):
            await master.good(f"config kubeconfig {flags}")
            assert "system:unsecured" in await kubectl.good("auth whoami")
