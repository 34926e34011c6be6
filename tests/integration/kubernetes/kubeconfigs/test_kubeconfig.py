"""`orchestra config kubeconfig`: the file that it writes, and kubectl with it while masters fail."""

import asyncio
import json
import os
import shutil
import signal
import ssl
import sys

import pytest

from orchestra.base.errors import Forbidden
from orchestra.cli.kubeconfig import forwarder
from orchestra.cli.kubeconfig.plugin import PortTaken, ask_forwarder
from orchestra.cli.kubeconfig.profiles import Profile, load_profile, save_profile
from orchestra.client import Client, Credentials
from orchestra.hosts.local.addresses import free_port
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
            (b"kind: Pod", "", "not a kubeconfig"),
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


@pytest.mark.exhaustive
async def test_kubectl_outlives_each_master_and_a_frozen_one(kubectl):
    async with cluster_of(0, masters=3, keep=False) as (cluster, client):
        await until_api_endpoints(client, cluster.servers.values())
        first = next(iter(cluster.servers.values()))
        code, _, err = await typed(f"config kubeconfig --server {first} {PATIENT_COMMAND}")
        assert (code, err) == (0, "")
        await kubectl.good("get --raw /api")
        (path,) = map(str, kubectl.folder.glob(".orchestra/kubeconfig/*.json"))
        port = load_profile(path).port

        # The forwarder runs as the master's user, and must not lend that to a client that connects to it.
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
            if "apiserver_longrunning_requests 1.0" in await direct.good("get --raw /metrics"):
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


async def test_the_cluster_address_is_used_only_if_it_leads_to_this_cluster(tmp_path, kubectl):
    port = free_port()
    flags = f"--listen=0.0.0.0:{port}", f"--advertise=127.0.0.1:{port}", "--cluster-address=127.0.0.9"
    async with (
        secure_master(tmp_path / "m1", *flags, address=f"127.0.0.1:{port}") as master,
        secure_master(tmp_path / "m2", f"--cluster-address=127.0.0.9:{port}") as mistaken,
    ):
        assert f"127.0.0.9:{port} leads to whichever master works" in await master.good("config kubeconfig")
        assert f"address is 127.0.0.9:{port}" in await master.good("cluster-info")
        assert "tls-server-name" not in kubectl.kubeconfig.read_text()
        assert f"127.0.0.9:{port}" in await kubectl.good("cluster-info")
        assert f"names only {master.address}" in await master.good("config kubeconfig --direct")

        code, out, err = await mistaken.run("config kubeconfig")
        assert (code, f"names only {mistaken.address}" in out) == (0, True)
        assert "is not used, because the server there has no certificate of this cluster" in err


async def test_a_copy_of_a_file_with_the_plugin_says_what_it_lacks(tmp_path, kubectl):
    async with secure_master(tmp_path / "m1") as master:
        code, out, err = await master.run(
            f"config kubeconfig --master 127.0.0.1:1,{master.address} --kubeconfig -"
        )
        assert (code, "works only on this computer" in err, "--virtual-ip" in err) == (0, True, True)
    kubectl.kubeconfig.write_text(out.replace(sys.executable, "/gone/python"))
    hint = "works only on the computer where Orchestra wrote it"
    assert hint in (await kubectl.run("get --raw /api")).err
    # An image with nothing but kubectl has no shell either.
    assert hint in (await kubectl.run("get --raw /api", program=shutil.which("kubectl"), PATH="/gone")).err


async def test_the_forwarder_waits_for_slow_masters_and_stays_while_a_client_lives(tmp_path, monkeypatch):
    async def slow_master(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        await asyncio.sleep(0.3)
        writer.write(b"HTTP/1.1 %d \r\n\r\n" % statuses.pop(0))
        writer.close()

    # It is electing a leader at first.
    statuses = [500, 200]
    monkeypatch.setattr("orchestra.cli.relay._CHECK_SECONDS", 0.01)
    path, port = str(tmp_path / "profile.json"), free_port()
    async with await asyncio.start_server(slow_master, "127.0.0.1", 0) as master:
        save_profile(path, Profile([f"127.0.0.1:{master.sockets[0].getsockname()[1]}"], port, "token"))
        # Like kr8s, this client runs the plugin once, and then lives until its input ends.
        script = '"$0" -m orchestra.cli.kubeconfig.plugin "$1"; echo " done"; read line'
        serving = asyncio.create_task(forwarder.Forwarder(path).run())
        pipe = asyncio.subprocess.PIPE
        client = await asyncio.create_subprocess_exec(
            "sh", "-c", script, sys.executable, path, stdin=pipe, stdout=pipe
        )
        # Without the variable of newer files, the plugin answers as those of 0.5.0 expect.
        assert b'"client.authentication.k8s.io/v1"' in await client.stdout.readline()
        assert not statuses
        monkeypatch.setattr(forwarder, "IDLE_SECONDS", 0)
        await asyncio.wait([serving], timeout=0.2)
        assert not serving.done()
        await client.communicate(b"\n")
        await asyncio.wait_for(serving, DEADLINE_SECONDS)
