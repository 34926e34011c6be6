"""Boots the disks of `node_image.py` as a node, for `./scripts/conformance --vm` and `./scripts/vm mesh`.

The machine has a tap device on the bridge `lan` of this thread's network namespace. Its agent runs as the
systemd unit that `orchestra service install` writes.
"""

import json
import shlex
from collections.abc import Mapping
from pathlib import Path

from scripts.virtual import node_image
from scripts.virtual.image import run
from scripts.virtual.machine import WAIT_SECONDS, Machine

DATA_DIR = "/var/lib/orchestra-agent"
# A script that sends the kernel's log and the journal to the console. qemu writes that to a file of this
# machine, so the logs survive a power cut and a full disk.
LOG_TO_CONSOLE = """echo 'kernel.printk = 7' >/etc/sysctl.d/console.conf; dmesg -n 7
printf '[Journal]\\nStorage=volatile\\nForwardToConsole=yes\\n' >/etc/systemd/journald.conf
systemctl restart systemd-journald"""
_MEMORY = "4G"
# This unit connects the second network device to the bridge, and mounts the code, at each boot.
_NODE_UNIT = f"""[Unit]
After=wired.service
Before=network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -ec 'ip link set eth1 up; ip address add {{address}}/24 dev eth1; ip route replace default via {{gateway}}'
ExecStart=mount -o ro /dev/vdb {node_image.CODE}
[Install]
WantedBy=multi-user.target
"""


def new_machine(folder: Path, number: int, system: Path, code: Path) -> Machine:
    """Returns a machine that is switched off. Its node and its tap device get the name of the new `folder`.

    `number` makes its hardware address unique. `system` and `code` are the results of `node_image.py`.
    """
    add_tap(folder.name)
    folder.mkdir()
    return Machine(system, folder, devices(folder.name, number, code), memory=_MEMORY)


def add_tap(name: str) -> None:
    """Creates a tap device on the bridge."""
    run("ip", "tuntap", "add", "dev", name, "mode", "tap")
    run("ip", "link", "set", "dev", name, "up", "master", "lan")


def mac_address(number: int) -> str:
    """Returns the hardware address of the machine with this number."""
    return f"52:54:00:77:00:{number:02x}"


def devices(tap: str, number: int, code: Path) -> list[str]:
    """Returns qemu's arguments for the disk with the code, and for the network device on the bridge."""
    return [
        "-drive", f"file={code},format=raw,if=virtio,readonly=on",
        "-netdev", f"tap,id=lan,ifname={tap},script=no,downscript=no",
        "-device", f"virtio-net-pci,netdev=lan,romfile=,mac={mac_address(number)}",
    ]  # fmt: skip


def write_command(path: str, text: str) -> str:
    """Returns a shell command that writes a file."""
    return f"printf %s {shlex.quote(text)} >{path}"


def configuration_script(name: str, settings: Mapping[str, str], files: Mapping[str, str]) -> list[str]:
    """Returns the commands that name a machine, and write its agent's settings and further files."""
    all_files = {
        "/etc/hostname": name,
        "/etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {name}\n",
        "/etc/resolv.conf": "nameserver 127.0.0.1\n",
        "/etc/orchestra/agent.yaml": json.dumps({"name": name, "data-dir": DATA_DIR, **settings}),
        **files,
    }
    return [
        "mkdir -p /etc/orchestra",
        *(write_command(path, text) for path, text in all_files.items()),
        "chmod 600 /etc/orchestra/agent.yaml",
        f"hostname {name}",
    ]


def start_agent(
    machine: Machine, address: str, gateway: str, settings: Mapping[str, str], files: Mapping[str, str]
) -> None:
    """Boots a new machine, and installs and starts its agent. Raises: Failed, SubprocessError.

    Args:
        machine: A result of `new_machine`.
        address: The machine's IP address in a /24 network.
        gateway: The IP address of its router.
        settings: The agent's settings, apart from its name and its data directory.
        files: The texts of further files, by their paths.
    """
    unit = {"/etc/systemd/system/node.service": _NODE_UNIT.format(address=address, gateway=gateway)}
    script = [
        *configuration_script(machine.folder.name, settings, {**unit, **files}),
        "systemctl enable -q --no-reload node",
        "systemctl start node",
        "orchestra service install agent",
        f"orchestra service start agent --timeout={WAIT_SECONDS}s",
    ]
    machine.power_on()
    machine.run(" && ".join(script))
