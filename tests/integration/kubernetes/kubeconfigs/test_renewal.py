"""A kubeconfig's entries go with their cluster, or are renewed for the cluster that takes its place."""

import os
import signal
import sys
from pathlib import Path

import pytest

from orchestra.cli.kubeconfig.renewal import (
    KnownCluster,
    remove_entries,
    renew_entries,
    warn_of_stopped_cluster,
)
from orchestra.client import Credentials
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, load_config
from orchestra.hosts.local.addresses import free_port, is_free
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.yaml_writer import yaml_text
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.kubernetes.kubeconfigs.test_kubeconfig import OTHERS
from tests.integration.test_up_process import children, running_up, stopped_by
from tests.waiting import until


@pytest.mark.parametrize("masters", [1, pytest.param(3, marks=pytest.mark.exhaustive)])
async def test_a_second_up_renews_what_a_killed_one_has_left_and_removes_it(tmp_path, kubectl, masters):
    others = yaml_text(read_value(OTHERS.encode()))
    kubectl.kubeconfig.write_text(others)
    port = free_port()
    up = str(Path(sys.executable).parent / "orchestra"), "up", "--agents=0", f"--port={port}"
    async with running_up(*up, TMPDIR=str(tmp_path)) as first:
        assert (await typed(f"config kubeconfig --server 127.0.0.1:{port} --name mine {PATIENT_COMMAND}"))[
            0
        ] == 0
        await kubectl.good("config use-context work")
        first.kill()
        await first.wait()
    await until(lambda: is_free(port))

    async with running_up(*up, f"--masters={masters}", TMPDIR=str(tmp_path)) as second:
        assert read_value(kubectl.kubeconfig.read_bytes())["current-context"] == "work"
        assert "exec" not in kubectl.kubeconfig.read_text()
        await kubectl.good("--context mine get --raw /api")
        # A load balancer has chosen one of the masters, so one of these makes it change.
        frozen_in_turn = children(second, "master") if masters > 1 else []
        for master in frozen_in_turn:
            os.kill(master, signal.SIGSTOP)
            try:
                await kubectl.good("--context mine get --raw /api")
            finally:
                os.kill(master, signal.SIGCONT)
        assert 'removed the context "mine"' in await stopped_by(second, signal.SIGINT)
    left = read_value(kubectl.kubeconfig.read_bytes())
    assert [[each["name"] for each in left[part]] for part in ("clusters", "users", "contexts")] == [
        ["work"]
    ] * 3
    # Only the killed cluster's token is left: nobody can tell that this cluster will not return.
    assert len(list(kubectl.folder.glob(".orchestra/kubeconfig/*"))) == 1


@pytest.mark.parametrize(
    "flags", [(), pytest.param(("--insecure",), marks=pytest.mark.exhaustive)], ids=["secure", "open"]
)
async def test_entries_of_0_5_0_are_renewed_and_those_of_other_users_are_not(tmp_path, kubectl, flags):
    address, said = f"127.0.0.1:{free_port()}", []
    async with secure_master(tmp_path / "old", f"--listen={address}", address=address) as master:
        token = (await master.user("ada")).token
        (tmp_path / "ca.crt").write_bytes(await master.owner.authorities())
        await master.good("config kubeconfig")
        content = read_value(kubectl.kubeconfig.read_bytes())
        del content["clusters"][0]["cluster"]["extensions"][1]
        kubectl.kubeconfig.write_text(yaml_text(content))
        await master.good(
            f"config kubeconfig --name ada --token {token} --certificate-authority {tmp_path}/ca.crt"
        )
    async with secure_master(tmp_path / "new", f"--listen={address}", *flags, address=address):
        for _ in range(2):
            await renew_entries(KnownCluster([address]), Credentials(), said.append)
        assert len(said) == 1
        await kubectl.good(f"--context {content['current-context']} get --raw /api")
    remove_entries(KnownCluster([address]), said.append)
    (user,) = read_value(kubectl.kubeconfig.read_bytes())["users"]
    assert (user["name"], user["user"]["token"]) == ("ada", token)


async def test_a_fleet_that_is_made_again_at_another_address_takes_its_entries_along(tmp_path, kubectl):
    said = []
    for name in ("old", "new"):
        async with secure_master(tmp_path / name) as master:
            admin = await master.user("admin", groups=["system:masters"])
            context = Context(master.address, authorities=admin.authorities, token=admin.token)
            save_config(load_config()._replace(current="home", contexts={"home": context}))
            if name == "old":
                assert (await typed(f"config kubeconfig -n shop {PATIENT_COMMAND}"))[0] == 0
            await renew_entries(KnownCluster([master.address], "home"), admin, said.append)
            await kubectl.good("get --raw /api")
    assert said == [f'the context "orchestra-home" in {kubectl.kubeconfig} now leads to this cluster']
    assert read_value(kubectl.kubeconfig.read_bytes())["contexts"][0]["context"]["namespace"] == "shop"

    remove_entries(KnownCluster((), "other"), said.append)
    assert "orchestra-home" in kubectl.kubeconfig.read_text()
    remove_entries(KnownCluster((), "home"), said.append)
    assert "orchestra" not in kubectl.kubeconfig.read_text()


async def test_a_cluster_at_another_port_says_that_the_context_is_of_a_stopped_one(tmp_path, kubectl):
    port, said = free_port(), []
    address, other = f"127.0.0.1:{port}", KnownCluster(["127.0.0.1:8000"])
    async with secure_master(tmp_path / "old", f"--listen={address}", address=address):
        assert (await typed(f"config kubeconfig --server localhost:{port} {PATIENT_COMMAND}"))[0] == 0
        warn_of_stopped_cluster(other, said.append)
        assert said == []
    before = kubectl.kubeconfig.read_text()
    warn_of_stopped_cluster(other, said.append)
    (warning,) = said
    assert warning.endswith("orchestra config kubeconfig --server=127.0.0.1:8000")
    assert kubectl.kubeconfig.read_text() == before
    # `localhost` and 127.0.0.1 are the same cluster.
    remove_entries(KnownCluster([address]), said.append)
    assert "orchestra" not in kubectl.kubeconfig.read_text()


def test_a_damaged_file_gives_a_warning_and_stays(kubectl):
    said = []
    kubectl.kubeconfig.write_text("orchestra.dev: [")
    remove_entries(KnownCluster(["127.0.0.1:7070"]), said.append)
    assert (said[0].startswith("warning: "), kubectl.kubeconfig.read_text()) == (True, "orchestra.dev: [")
