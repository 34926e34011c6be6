"""Takes Debian 13 with systemd, under User-Mode Linux, from `orchestra fleet up` to `fleet reset`, and checks each step.

The scenario `install` takes two such machines from a wheel, by `orchestra install`, to `orchestra uninstall`.
The scenario `mesh` runs a node with the kernel's WireGuard behind NAT, against nodes that use wireguard-go.
The scenario `mesh-throughput` runs the benchmark `mesh_throughput_ratio` inside such a machine.
The scenario `mirror-faults` kills machines while PostgreSQL and SQLite commit rows on mirrored volumes.
The scenario `mirror-model` compares the simulation's model of DRBD with the kernel's driver.
The scenario `mirror-operations` converts, moves, restores, clones and expands a mirrored volume.
The scenario `mirror-recovery` takes one through reboots, a damaged copy, a restored store and a lost cluster.
With --arch arm64 it runs an agent in qemu, on Debian's kernel with 16K pages, against a master on this machine.
With a command after `--`, it runs that command of this machine under the kernel, and ends with its status.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from orchestra.base.errors import OrchestraError
from scripts.harness.own_network import own_network
from scripts.harness.tour import Failed, expect
from scripts.harness.walking import walk
from scripts.installer.programs import ROOT
from scripts.virtual import (
    arm_image,
    arm_steps,
    install_steps,
    mesh_steps,
    mirror_model,
    node_image,
    supplies,
)
from scripts.virtual.arm_node import ArmNode
from scripts.virtual.guest_command import run_in_guest
from scripts.virtual.image import image
from scripts.virtual.machine import LAN, Machine, lan
from scripts.virtual.mirror_cluster import MirrorCluster, keep_logs, mirror_cluster
from scripts.virtual.mirror_faults import scenario as mirror_faults
from scripts.virtual.mirror_steps import operations, recovery
from scripts.virtual.node_machine import NodeMachine
from scripts.virtual.steps import STEPS

_KERNEL = "User-Mode Linux"


def _fleet(folder: Path, options: argparse.Namespace) -> bool:
    system = image()
    with lan(), closing(Machine(system, folder / "debian", f"{LAN}.11")) as machine:
        is_right = walk(machine, STEPS, _KERNEL)
        if not is_right:
            # The machine's disk is deleted when the run ends.
            print(machine.run("journalctl -u 'orchestra*' -n 200", check=False), flush=True)
        if options.hold and not is_right:
            print(f"Look around with: {machine.shell_command()}", flush=True)
            signal.pause()
    return is_right


def _install(folder: Path, options: argparse.Namespace) -> bool:
    downloads = image(), supplies.supplies(), supplies.build_wheel(folder)
    with lan(), closing(install_steps.Site(*downloads, folder)) as site:
        is_right = walk(site, install_steps.STEPS, _KERNEL)
        if options.hold and not is_right:
            print(f"Look around with: {site.first.shell_command()}", flush=True)
            signal.pause()
    return is_right


def _mesh(folder: Path, options: argparse.Namespace) -> bool:
    expect(os.geteuid() == 0, "only root can make the network of the sites")
    with mesh_steps.sites(folder) as sites:
        is_right = walk(sites, mesh_steps.STEPS, _KERNEL)
        if options.hold and not is_right:
            command = sites.machine.shell_command()
            print(f"The other nodes' logs are in {folder}. Look around with: {command}", flush=True)
            signal.pause()
    return is_right


def _mesh_throughput(folder: Path, _options: argparse.Namespace) -> bool:
    code = node_image.make_code_disk(folder, ("scripts", "tests"))
    with lan(), closing(NodeMachine(folder / "n1", f"{LAN}.11", code, "4G")) as machine:
        machine.set_up()
        print(machine.run("echo Linux $(uname -r)"), flush=True)
        print(machine.run("python3 -m scripts.benchmarks.mesh_throughput"))
    return True


def _mirror_faults(folder: Path, options: argparse.Namespace) -> bool:
    seed = random.randrange(1_000_000) if options.seed is None else options.seed
    chosen = [mirror_faults.FAULTS[name] for name in options.fault]
    mirror_faults.run(folder, chosen or mirror_faults.plan(options.kills, seed), seed)
    return True


def _mirror_model(folder: Path, options: argparse.Namespace) -> bool:
    return mirror_model.compare_with_drbd(folder, options.hold)


def _mirror_steps(
    steps: Sequence[Callable[[MirrorCluster], str]], folder: Path, _options: argparse.Namespace
) -> bool:
    with mirror_cluster(folder, spare_nodes=("c",)) as cluster:
        is_right = walk(cluster, steps, _KERNEL)
        if not is_right:
            keep_logs(cluster)
    return is_right


def _arm_node(folder: Path, options: argparse.Namespace) -> bool:
    expect(os.geteuid() == 0, "only root can give the master and qemu a network of their own")
    built = arm_image.image()
    (folder / "software/packages").mkdir(parents=True)
    arm_image.unpack_orchestra(folder / "software/packages")
    with own_network(), closing(ArmNode(built, folder)) as node:
        is_right = walk(node, arm_steps.STEPS, "emulated")
        if options.hold and not is_right:
            command = f"nsenter --net=/proc/{os.getpid()}/ns/net orchestra get pods"
            print(f"The agent's log is {folder}/console. Look around with: {command}", flush=True)
            signal.pause()
    return is_right


_SCENARIOS = {
    ("fleet", "amd64"): _fleet,
    ("fleet", "arm64"): _arm_node,
    ("install", "amd64"): _install,
    ("mesh", "amd64"): _mesh,
    ("mesh-throughput", "amd64"): _mesh_throughput,
    ("mirror-faults", "amd64"): _mirror_faults,
    ("mirror-operations", "amd64"): partial(_mirror_steps, operations.STEPS),
    ("mirror-recovery", "amd64"): partial(_mirror_steps, recovery.STEPS),
    ("mirror-model", "amd64"): _mirror_model,
}


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(prog="./scripts/vm", description=__doc__)
    scenarios = dict.fromkeys(name for name, _ in _SCENARIOS)
    parser.add_argument("scenario", nargs="?", choices=scenarios, default="fleet")
    parser.add_argument("--arch", choices=("amd64", "arm64"), default="amd64", help="the machine's processor")
    parser.add_argument("--hold", action="store_true", help="after a failure, keep the machine until Ctrl-C")
    group = parser.add_argument_group("options of mirror-faults")
    group.add_argument("--kills", type=int, default=50, help="kill at least so many machines (default: 50)")
    group.add_argument("--seed", type=int, help="repeat the faults of an earlier run")
    group.add_argument(
        "--fault",
        action="append",
        default=[],
        choices=mirror_faults.FAULTS,
        metavar="NAME",
        help="run only this fault; may be repeated (%(choices)s)",
    )
    words = sys.argv[1:]
    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_args(words[:end])
    command = words[end + 1 :]
    if (options.scenario, options.arch) not in _SCENARIOS:
        parser.error(f"the scenario {options.scenario} does not run on {options.arch}")
    if options.hold and options.scenario in (
        "mesh-throughput",
        "mirror-faults",
        "mirror-operations",
        "mirror-recovery",
    ):
        parser.error(f"the scenario {options.scenario} does not support --hold")
    programs = ["vm-arm64"] if options.arch == "arm64" else ["vm", "kernel"]
    if code := subprocess.call([ROOT / "scripts/install", *programs]):
        return code
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="orchestra-vm-") as folder:
        if command:
            return run_in_guest(command, Path(folder))
        return 0 if _SCENARIOS[options.scenario, options.arch](Path(folder), options) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Failed, OrchestraError) as error:
        sys.exit(f"vm: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
