"""An ordinary user's cluster on a machine that denies user namespaces, until its sysctl is changed."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.place import container
from tests.images import busybox, registry
from tests.integration.local_user import User
from tests.integration.netns_cluster import run_in_process
from tests.integration.network import as_nobody
from tests.needs import needs_root
from tests.waiting import until_blocking

pytestmark = needs_root

REMEDY = "sudo sysctl -w user.max_user_namespaces=15000"


@pytest.fixture
def enter() -> Iterator[list[str]]:
    """The command that enters a user namespace with the machine's ids, and with limits of its own."""
    command = ["unshare", "--user", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{holder.pid}/{name}").write_text("0 0 65536")
        yield ["nsenter", "--user", f"--target={holder.pid}"]


def test_nothing_runs_on_the_users_files_unasked_and_pods_start_once_the_machine_is_fixed(
    tmp_path: Path, enter: list[str]
) -> None:
    def limit_namespaces(count: int) -> None:
        subprocess.run([*enter, "sh", "-c", f"echo {count} >/proc/sys/user/max_user_namespaces"], check=True)

    def create(name: str, script: str, mount_path: Path, image: str = "", *, is_init: bool = False) -> None:
        main = {**container("sh", "-c", script), "image": image}
        main["volumeMounts"] = [{"name": "cache", "mountPath": str(mount_path)}]
        containers = {"containers": [main]}
        if is_init:
            containers = {"initContainers": [main], "containers": [{"name": "after", "command": ["true"]}]}
        spec = {"restartPolicy": "Never", "volumes": [{"name": "cache", "emptyDir": {}}], **containers}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        (tmp_path / "pod.json").write_text(json.dumps(manifest))
        run_in_process(f"--server={server}", "apply", "-f", str(tmp_path / "pod.json"))

    def wait_for(name: str, text: str) -> None:
        until_blocking(
            lambda: run_in_process(f"--server={server}", "get", "pod", name, "-ojsonpath={.status}"),
            lambda seen: text in seen,
        )

    limit_namespaces(0)
    user = User(tmp_path, "nobody", through=[*enter, sys.executable, as_nobody.__file__])
    (cache := tmp_path / "cache").mkdir()
    (cache / "notes").write_text("mine")
    os.chown(cache, as_nobody.NOBODY, as_nobody.NOBODY)
    tidy = f"rm -f {cache}/*"
    with registry(tmp_path) as images:
        images.push("tools:1", [busybox()], {})
        started = user.type("up -d --agents=1")
        try:
            assert REMEDY in started
            server = user.records()[0]["servers"]["m1"]
            create("image", tidy, cache, f"{images.address}/tools:1")
            create("init", tidy, cache, f"{images.address}/tools:1", is_init=True)
            create("short-name", tidy, cache, "tools:1")
            create("no-image", tidy, cache)
            create("harmless", f"echo ran; ! echo changed >>{cache}/notes", tmp_path / "unused")
            create("temporary", "true", Path("/tmp"))
            for name in ("image", "init", "short-name", "no-image"):
                wait_for(name, REMEDY)
            wait_for("harmless", "Succeeded")
            wait_for("temporary", "Succeeded")
            assert user.type("logs harmless").count("ran\n") == 1
            assert "VolumeNotMounted" in user.type("describe pod harmless")
            for command, code in (("why pod/image", 3), ("doctor", 1), ("describe node n1", 0)):
                assert REMEDY in user.type(command, code=code)
            assert REMEDY in user.type("image pull tools:1 --node=n1", code=1)
            user.type("delete pod short-name")

            limit_namespaces(15000)
            for name in ("image", "init", "no-image"):
                wait_for(name, "Succeeded")
            assert "no-images" not in user.type("get node n1 --show-labels")
        finally:
            user.type("down")
    assert (cache / "notes").read_text() == "mine"
