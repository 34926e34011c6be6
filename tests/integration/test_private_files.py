"""What containers see of the files of the user who runs `orchestra up`. fleet/test_install.py covers `install`."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.objects.kinds import NODE, POD
from tests.integration.api_master import serving
from tests.integration.network import as_nobody
from tests.integration.secret_search import IN_HOME, MARK, SecretSearch, planting, write_inputs
from tests.integration.test_agent import pod, running, seen, settings
from tests.integration.test_denied_namespaces import enter  # noqa: F401
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = needs_root


@pytest.fixture
def place() -> Iterator[Path]:
    """A folder outside /tmp, which containers have for themselves."""
    folder = Path(tempfile.mkdtemp(prefix="private-", dir="/var/tmp"))
    yield folder
    shutil.rmtree(folder)


# In CI, fleet/test_install.py makes the same search on a node of root.
@pytest.mark.parametrize("user", [pytest.param("root", marks=pytest.mark.exhaustive), "rootless", "landlock"])
def test_no_container_finds_a_secret_and_what_a_manifest_names_works(
    place: Path,
    user: str,
    enter: list[str],  # noqa: F811
) -> None:
    home = place / "home"
    inputs = place / "inputs"
    for folder in (home, inputs):
        folder.mkdir()
    write_inputs(inputs, str(home))
    place.chmod(0o755)
    through: list[str] = []
    if user != "root":
        subprocess.run(["chown", "-R", str(as_nobody.NOBODY), place], check=True)
        through = [sys.executable, as_nobody.__file__, *(["--equipped"] if user == "rootless" else [])]
    if user == "landlock":
        subprocess.run([*enter, "sh", "-c", "echo 0 >/proc/sys/user/max_user_namespaces"], check=True)
        through = [*enter, *through]
    path = f"{home}/bin:{home}/.local/bin:{home}/.pyenv/shims:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/bin"

    def shell(line: str) -> str:
        environment = {"HOME": str(home), "PATH": path, "ORCHESTRA_PLANTED": MARK}
        result = subprocess.run(
            [*through, "/bin/sh", "-ec", line], cwd=home, env=environment, capture_output=True, text=True,
            timeout=3 * DEADLINE_SECONDS, check=False,
        )  # fmt: skip
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    before = [f"{home}/{name}" for name in IN_HOME]
    shell(planting([*before, inputs / "control"]))
    shell(
        "mkdir -p bin .local/bin .pyenv/shims .pyenv/versions/1 project; echo 'echo named' >script.sh; "
        "echo 'echo installed' >.pyenv/versions/1/tool; echo 'echo from the node' >../public.sh; "
        f"printf '#!/bin/sh\\nsh {home}/.pyenv/versions/1/tool' >.pyenv/shims/tool; chmod +x .pyenv/shims/tool"
    )
    shell(f"orchestra up -d --agents=1 --data-dir={place}/cluster")
    try:
        search = SecretSearch(shell, str(inputs), runs_images=user != "landlock")
        search.start("early")
        after = [f"{home}/later/key", f"{place}/cluster/later", f"{place}/second/later"]
        shell(
            f"orchestra config kubeconfig; orchestra config kubeconfig --kubeconfig={place}/kubeconfig; "
            # This master shares neither a home nor a parent folder with the agent.
            f"HOME=/nowhere orchestra master --listen=127.0.0.1:7999 --data-dir={place}/second "
            f"--key-file={place}/keys/second >/dev/null 2>&1 & "
            f"until [ -s {place}/keys/second ]; do kill -0 $!; sleep 0.05; done; kill $!; wait; {planting(after)}"
        )
        real = [
            home / ".kube/config",
            place / "kubeconfig",
            place / "keys/second",
            *place.glob("cluster/*/master.keys"),
            *place.glob("cluster/n1/identity/*"),
        ]
        secrets = [*before, *after, *map(str, real)]
        assert all(map(os.path.getsize, secrets))
        trees = [f"{place}/{name}" for name in ("home", "cluster", "second", "keys")]
        search.start("late")
        for name in ("late", "early"):
            search.assert_finds_only_the_control(name, trees, secrets)

        script = f"tool; sh {home}/script.sh; sh ../../public.sh; echo own >$HOME/file; cat $HOME/file; pwd"
        script += "; python3 -c 'import multiprocessing as m, tempfile; tempfile.mkstemp(); m.Lock()'"
        container = {"name": "main", "command": ["sh", "-ec", script], "workingDir": f"{home}/project"}
        spec = {"restartPolicy": "Never", "containers": [container]}
        if user == "landlock":
            spec["volumes"] = [{"name": "shm", "hostPath": {"path": "/dev/shm"}}]
            container["volumeMounts"] = [{"name": "shm", "mountPath": "/dev/shm"}]
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "uses"}, "spec": spec}
        shell(f"echo {shlex.quote(json.dumps(manifest))} | orchestra apply -f -")
        said = shell(
            "until orchestra get pod uses | grep -qE 'Completed|Error'; do sleep 0.05; done; orchestra logs uses"
        )
        assert said.splitlines() == ["installed", "named", "from the node", "own", f"{home}/project"]
    finally:
        shell(f"orchestra down --data-dir={place}/cluster")


async def test_status_names_the_pods_that_were_started_without_a_view(tmp_path: Path) -> None:
    """An agent with --runtime=host starts containers as release 0.7.0 did."""

    async def problems() -> list[str]:
        node = await master.client.get(NODE, "", "n1")
        return [
            f"{each.cause}; {each.remedy}"
            for each in node_problems([node], absent=())
            if "private" in each.cause
        ]

    async def start(name: str) -> None:
        await master.client.create(pod(name, ["sleep", "1000"]))
        await seen(master, name, lambda found: found.status.phase == "Running")

    async with serving() as master:
        async with running(settings(master, tmp_path, runtime="host", stop_pods_on_exit=False)):
            await start("old")
            assert await problems() == []
        async with running(settings(master, tmp_path, runtime="auto")):
            await start("new")
            (problem,) = await until(problems)
            assert "files: default/old;" in problem
            assert "orchestra delete pod old -n default" in problem
            await master.client.delete(POD, "default", "old")
            await until(problems, lambda found: not found)
