"""What a laptop does, with all that only Linux has hidden from it. The fleets' tests do the same for `fleet`."""

import asyncio
import json
import os
import re
import signal
import sys

import pytest
import pytest_asyncio

from orchestra.objects.syntax.documents import read_value
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, patient_client
from tests.integration.fleet.wheels import write_wheel
from tests.integration.laptops.systems import MACOS, SYSTEMS, WINDOWS, playing
from tests.integration.test_pod_streams import run_echo
from tests.variants import exhaustive_except

pytestmark = pytest.mark.asyncio(loop_scope="module")
on_each_system = pytest.mark.parametrize("system", SYSTEMS)
# Windows lacks more of Linux than macOS does. fleet/test_disasters.py also logs in, pushes and backs up from
# macOS.
on_windows_by_default = pytest.mark.parametrize("system", exhaustive_except([WINDOWS], SYSTEMS))

# Runs command lines, one after the other in one process, and prints the exit code after each.
LINES = """
import shlex, sys
from orchestra.cli.main import main
for line in sys.argv[1:]:
    print(f"<{main(shlex.split(line))}>", flush=True)
"""
ALL_HELP = """
import importlib, pathlib, orchestra
from orchestra.cli.main import VERBS, find_command, main
root = pathlib.Path(orchestra.__file__).parent
packages = ("cli", "client", "hosts/fleet", "images/distribution", "features/registry/building", "features/*/commands")
for pattern in (*(f"{each}/**/*.py" for each in packages), "features/*/commands.py", "features/mesh/hosts/*.py"):
    modules = [".".join(file.relative_to(root.parent).with_suffix("").parts) for file in root.glob(pattern)]
    assert modules, pattern
    # `install` and `uninstall` import their package only once they run, which is on Linux.
    for module in (each for each in modules if not each.startswith("orchestra.cli.install.")):
        importlib.import_module(module.removesuffix(".__init__"))
commands = [find_command([verb])[0] for verb in VERBS]
for command in commands:
    commands += command.commands
    assert main([*command.name.split(), "--help"]) == 0, command.name
    if command.run_standalone:
        assert main(command.name.split()) == 1, command.name
"""
CLIENT = """
import asyncio
from orchestra.client import Client
from orchestra.objects.kinds import POD
async def main():
    async with Client() as client:
        print((await client.get(POD, "default", "echo")).status.phase)
asyncio.run(main())
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server():
    async with cluster_of(1) as (cluster, client):
        await run_echo(client)
        yield cluster.server


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(server, tmp_path_factory):
    """The variables with an administrator's credentials. Only Linux has a master's local socket."""
    async with patient_client(server) as client:
        made = await client.create_user("admin", ["system:masters"])
    authorities = tmp_path_factory.mktemp("admin") / "ca.crt"
    authorities.write_bytes(made.certificate.authorities)
    return {"ORCHESTRA_CA_FILE": str(authorities), "ORCHESTRA_TOKEN": made.token}


class Computer:
    def __init__(self, home, system, server):
        self.home = home
        self.variables = {"HOME": str(home), "PATH": os.environ["PATH"], "ORCHESTRA_SERVER": server}
        self.variables |= playing(system)

    async def start(self, code, *words, stdin=asyncio.subprocess.PIPE):
        out, err = asyncio.subprocess.PIPE, asyncio.subprocess.STDOUT
        return await asyncio.create_subprocess_exec(
            sys.executable,
            "-c",
            code,
            *words,
            cwd=self.home,
            env=self.variables,
            stdin=stdin,
            stdout=out,
            stderr=err,
        )

    async def python(self, code, *words, stdin=b""):
        process = await self.start(code, *words)
        said = (await process.communicate(stdin))[0].decode()
        assert process.returncode == 0, said
        assert not re.search("Traceback|defect of orchestra", said), said
        return said

    async def type(self, *lines, stdin=b"", codes=()):
        """Returns the output of each line. `codes` are their exit codes, if not all are 0."""
        said = await self.python(LINES, *(f"{PATIENT_COMMAND} {each}" for each in lines), stdin=stdin)
        parts = re.split(r"<(\d+)>\n", said)
        assert list(map(int, parts[1::2])) == (list(codes) or [0] * len(lines)), said
        return parts[:-1:2]

    def write(self, name, text, mode=0o644):
        (path := self.home / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)


@pytest.fixture
def laptop(tmp_path, system, server, admin):
    computer = Computer(tmp_path, system, server)
    computer.variables |= admin
    return computer


@on_each_system
async def test_every_command_has_its_help_and_what_needs_linux_says_so(laptop, system):
    said = await laptop.python(ALL_HELP)
    name = {MACOS: "macOS", WINDOWS: "Windows"}[system]
    refused = re.findall(
        rf"error: `orchestra (\w+).*` needs Linux, and this computer runs {name}: .*fleet up", said
    )
    assert {*refused} == {"up", "down", "install", "uninstall", "master", "agent", "service", "mesh"}
    assert len(refused) == len(re.findall("^error: ", said, re.MULTILINE))
    assert "\r" not in said


@on_each_system
async def test_objects_are_applied_edited_and_compared(laptop, system):
    laptop.write(
        "role.yaml",
        f"apiVersion: rbac.authorization.k8s.io/v1\r\nkind: ClusterRole\r\nmetadata:\r\n  name: a:{system}\r\n  annotations: {{to: Łódź}}\r\n",
    )
    # As an editor of Windows, it saves with CRLF.
    laptop.write("edit.sh", 'basename "$1"; sed -i "s/to: .*/to: 東京/; s/$/\\r/" "$1"')
    laptop.variables |= {"EDITOR": "sh edit.sh", "ORCHESTRA_EXTERNAL_DIFF": "diff -r"}
    _, edited, got, differences, doctor, fix = await laptop.type(
        "apply -f role.yaml",
        f"edit clusterrole a:{system}",
        f"get clusterrole a:{system} -o jsonpath={{.metadata.annotations.to}}",
        "diff -f role.yaml",
        "doctor",
        "doctor --fix",
        codes=(0, 0, 0, 1, 0, 1),
    )
    assert (":" in edited.splitlines()[0]) == (system == MACOS)
    assert got == "東京"
    assert "to: Łódź" in differences
    assert re.match(r"The cluster at .*Not checked: this computer \(it runs", doctor, re.DOTALL)
    assert "needs Linux" in fix


@on_windows_by_default
async def test_a_compose_project_is_planned(laptop, system):
    laptop.write("compose.yaml", "name: shop\r\nservices:\r\n  web: {image: web, restart: always}\r\n")
    planned, listed = await laptop.type("compose up --dry-run", "compose ps")
    assert "deployment.apps/web created (dry run)" in planned
    assert listed.startswith("NAME")


@on_each_system
async def test_streams_reach_a_pod(laptop, system):
    laptop.write("tree/run", "#!/bin/sh\necho ran\n", 0o755 if system == MACOS else 0o666)
    there = f"/tmp/{laptop.home.name}"
    echoed, _, ran, _, back, logs = await laptop.type(
        "exec -i echo -- cat",
        f"cp tree echo:{there}",
        f"exec echo -- sh -c 'stat -c %a {there}/run; {there}/run'",
        f"exec echo -- sh -c 'echo >{there}/a:b'",
        f"cp echo:{there} back",
        "logs echo",
        stdin=b"a\r\n\x1ab\n",
    )
    await laptop.type(f"exec echo -- rm -r {there}")
    assert (echoed, ran, logs) == ("a\r\n\x1ab\n", "755\nran\n", "ready\n")
    assert sorted(os.listdir(laptop.home / "back")) == ["a:b" if system == MACOS else "a%3Ab", "run"]
    assert ("warning: Windows" in back) == (system == WINDOWS)

    (drive,) = await laptop.type("cp c:/absent echo:/tmp", codes=[1 if system == WINDOWS else 2])
    assert ("doesn't exist in local filesystem" in drive) == (system == WINDOWS)

    forward = await laptop.start(LINES, "port-forward --address 127.0.0.1 echo :80")
    port = re.search(rb":(\d+) ->", await forward.stdout.readline())[1]
    reader, writer = await asyncio.open_connection("127.0.0.1", int(port))
    writer.write(b"abc")
    writer.write_eof()
    assert await reader.read() == b"cba"
    writer.close()
    forward.send_signal(signal.SIGINT)
    assert (await forward.communicate())[0].endswith(b"<130>\n")


@on_windows_by_default
async def test_credentials_are_made_imported_and_used(laptop, system):
    (context,) = await laptop.type(f"user create {system} --groups system:masters --certificate-dir keys")
    del laptop.variables["ORCHESTRA_TOKEN"], laptop.variables["ORCHESTRA_CA_FILE"]
    *_, by_token = await laptop.type(
        "config import -", f"config set-context {system} -n default", "auth whoami", stdin=context.encode()
    )
    assert system in by_token
    (laptop.home / ".orchestra/config.yaml").unlink()
    files = {"CA": "ca.crt", "CERT": "client.crt", "KEY": "client.key"}
    laptop.variables |= {f"ORCHESTRA_{name}_FILE": f"keys/{file}" for name, file in files.items()}
    # Without a time limit on the line, `get` takes the blocking client.
    said = await laptop.python(LINES + CLIENT, "auth whoami", "get pod echo -o name")
    assert re.search(rf"{system}.*<0>\npod/echo\n<0>\nRunning\n", said, re.DOTALL)


@on_each_system
async def test_a_kubeconfig_is_written_and_its_plugin_reaches_a_master(laptop, system, server):
    (context,) = await laptop.type(f"user create kube-{system}")
    del laptop.variables["ORCHESTRA_TOKEN"], laptop.variables["ORCHESTRA_CA_FILE"]
    await laptop.type(
        "config import -", f"config kubeconfig --master 127.0.0.1:1,{server}", stdin=context.encode()
    )
    (user,) = read_value((laptop.home / ".kube/config").read_bytes())["users"]
    *_, module, profile = user["user"]["exec"]["args"]
    try:
        said = await laptop.python(
            f"import runpy; runpy.run_module({module!r}, run_name='__main__')", profile
        )
    finally:
        # The forwarder ends with it.
        os.unlink(profile)
    assert json.loads(said)["status"]["token"] in context


@on_windows_by_default
async def test_images_and_backups_are_made(laptop, system):
    needs = ("there; sys_platform == 'linux'", "absent; sys_platform != 'linux'")
    write_wheel(laptop.home / "wheels", "web", "1", {"web.py": ""}, needs)
    write_wheel(laptop.home / "wheels", "there", "1", {"there.py": "print('for Linux')"})
    laptop.variables |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(laptop.home / "wheels")}
    laptop.write("app/requirements.txt", "web\r\n")
    laptop.write("app/run", "#!/usr/bin/env python3\nimport there\n", 0o755 if system == MACOS else 0o644)
    laptop.write("crlf/start.sh", "true\r\n")
    laptop.write("backup", "an older one")
    _, ran, warned, _, _, status, restored = await laptop.type(
        f"push app {system}:1 -- ./run",
        f"run {system} --image={system}:1 --restart=Never --rm -i -q",
        "push crlf crlf:1",
        f"image save {system}:1 -o images.tar",
        "snapshot save backup",
        "snapshot status backup",
        "snapshot restore backup --data-dir restored",
        codes=(0, 0, 0, 0, 0, 0, system == WINDOWS),
    )
    assert ran == "for Linux\n"
    assert "start.sh has the line ends of Windows" in warned
    assert re.search(r"holds (\d) of \1 pushed images", status)
    assert ("needs Linux" if system == WINDOWS else "Snapshot restored") in restored
    (loaded,) = await laptop.type("image load -", stdin=(laptop.home / "images.tar").read_bytes())
    assert f"{system}:1 loaded" in loaded
