"""The nodes of `./scripts/conformance --vm`: virtual machines with cgroup v2, systemd and AppArmor.

`__main__.py` calls `cluster` in place of the function of that name in `cluster.py`. The masters, the registry
and the suite stay on this machine. Each virtual machine is connected to their bridge, and runs the agent
as the systemd unit that `orchestra service install` writes.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from scripts.harness.tour import Failed
from scripts.official import cluster as local
from scripts.official import images
from scripts.virtual import node_image
from scripts.virtual.image import run
from scripts.virtual.machine import Machine
from scripts.virtual.node_machine import NodeMachine

_MEMORY = "4G"
# Most specs use these images. A first pull is slow, and must not count against the time-out of a spec.
_COMMON_IMAGES = ("busybox", "agnhost", "pause")
_FILE_SYSTEMS_OF_CGROUPS = {"cgroup2fs": "cgroup v2", "tmpfs": "cgroup v1"}


def build_image() -> None:
    """Builds the machines' system unless it is cached. Exits with a message if that fails."""
    try:
        node_image.system_image()
    except Failed as error:
        sys.exit(f"conformance: {error}")


@contextmanager
def cluster(
    count: int,
    work: Path,
    logs: Path,
    masters: int,
    provide: Callable[[str], None] = images.provide,
    *flags: str,
    node_flags: Sequence[str] = (),
    nodes: int = 0,
    storage: Path | None = None,
) -> Iterator[Path]:
    """Runs a cluster whose only nodes are `count` virtual machines, and yields a kubeconfig. Raises: NotStarted.

    The other arguments are those of `cluster.cluster`, but `nodes` is ignored. The variable ORCHESTRA_VMS names
    a folder for other commands: `ssh -F $ORCHESTRA_VMS/n1/ssh_config debian` logs in to the node n1.
    """
    with ExitStack() as stack:
        kubeconfig = stack.enter_context(
            local.cluster(work, logs, masters, provide, *flags, nodes=0, storage=storage)
        )
        os.environ["ORCHESTRA_VMS"] = str(work)
        try:
            code = node_image.make_code_disk(work)
            machines = []
            for number in range(1, count + 1):
                machine = NodeMachine(work / f"n{number}", f"{local.LAN}.{10 + number}", code, _MEMORY)
                machines.append(stack.enter_context(closing(machine)))
                stack.callback(_save_console, machine, logs)
            with ThreadPoolExecutor(count) as threads:
                started = [threads.submit(_start_node, machine, node_flags) for machine in machines]
            descriptions = [each.result() for each in started]
        except (Failed, subprocess.SubprocessError) as error:
            raise local.NotStarted(f"a virtual machine has not become a node: {error}") from error
        report = list(descriptions)
        if flags:
            report.append(f"Flags of the masters: {' '.join(flags)}")
        if node_flags:
            report.append(f"Flags of the agents: {' '.join(node_flags)}")
        (logs / "nodes.txt").write_text("\n".join(report) + "\n")
        print("\n".join(report), flush=True)
        yield kubeconfig
        print((logs / "nodes.txt").read_text(), end="", flush=True)


def _start_node(machine: NodeMachine, flags: Sequence[str]) -> str:
    """Boots a machine, waits until it runs pods, and returns a line that describes it."""
    name = machine.folder.name
    settings = {
        "join": run("orchestra", "token", "create").strip(),
        **dict(flag.removeprefix("--").split("=", 1) for flag in flags),
    }
    registries = (machine.folder.parent / "registries.yaml").read_text()
    files = {"/etc/orchestra/registries.yaml": registries}
    machine.start_agent(settings, files)
    return _describe(machine, _run_first_pod(name))


def _run_first_pod(node: str) -> str:
    """Has a node pull the common images. Returns the AppArmor profile of a container with default settings."""
    name = f"first-{node}"
    # All names of one program stand for the same image.
    containers: list[dict[str, object]] = [
        {"name": program, "image": images.names_of(program)[0]} for program in _COMMON_IMAGES
    ]
    containers[0]["command"] = ["sleep", "3600"]
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": containers}
    overrides = json.dumps({"spec": spec})
    run("orchestra", "wait", f"node/{node}", "--for=create", "--timeout=10m")
    run("orchestra", "wait", f"node/{node}", "--for=condition=Ready", "--timeout=10m")
    run("orchestra", "run", name, f"--image={images.names_of('busybox')[0]}", f"--overrides={overrides}")
    run("orchestra", "wait", f"pod/{name}", "--for=condition=Ready", "--timeout=20m")
    profile = run("orchestra", "exec", name, "-c", "busybox", "--", "cat", "/proc/self/attr/current")
    run("orchestra", "delete", "pod", name)
    return profile.strip()


def _describe(machine: Machine, profile: str) -> str:
    script = "uname -r; stat -fc %T /sys/fs/cgroup; systemctl --version | head -1 | cut -d' ' -f1,2"
    kernel, file_system, systemd = machine.run(script).splitlines()
    is_confined = profile.endswith("(enforce)")
    facts = (
        f"Linux {kernel}",
        _FILE_SYSTEMS_OF_CGROUPS[file_system],
        systemd,
        f"AppArmor confines containers with {profile}" if is_confined else "AppArmor confines no container",
    )
    return f"Node {machine.folder.name}: {', '.join(facts)}"


def _save_console(machine: Machine, logs: Path) -> None:
    """Saves the logs of the agent and of the kernel, which has AppArmor's denials."""
    if (machine.folder / "console").exists():
        shutil.copy(machine.folder / "console", logs / f"{machine.folder.name}.log")
