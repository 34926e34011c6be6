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


def new_machine(
    folder: Path, number: int, system: Path, code: Path, *, loses_unflushed_writes: bool = False
) -> Machine:
    """Returns a machine that is switched off. Its node and its tap device get the name of the new `folder`.

    `number` makes its hardware address unique. `system` and `code` are the results of `node_image.py`.
    `Machine` explains `loses_unflushed_writes`.
    """
    run("ip", "tuntap", "add", "dev", folder.name, "mode", "tap")
    run("ip", "link", "set", "dev", folder.name, "up", "master", "lan")
    devices = [
        "-drive", f"file={code},format=raw,if=virtio,readonly=on",
        "-netdev", f"tap,id=lan,ifname={folder.name},script=no,downscript=no",
        "-device", f"virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:77:00:{number:02x}",
    ]  # fmt: skip
    folder.mkdir()
    return Machine(system, folder, devices, memory=_MEMORY, loses_unflushed_writes=loses_unflushed_writes)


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
    name = machine.folder.name
    all_settings = {"name": name, "data-dir": "/var/lib/orchestra-agent", **settings}
    all_files = {
        "/etc/hostname": name,
        "/etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {name}\n",
        "/etc/resolv.conf": "nameserver 127.0.0.1\n",
        "/etc/systemd/system/node.service": _NODE_UNIT.format(address=address, gateway=gateway),
        "/etc/orchestra/agent.yaml": json.dumps(all_settings),
        **files,
    }
    script = ["mkdir -p /etc/orchestra"]
    script += [f"printf %s {shlex.quote(text)} >{path}" for path, text in all_files.items()]
    script += [
        "chmod 600 /etc/orchestra/agent.yaml",
        f"hostname {name}",
        "systemctl enable -q --no-reload node",
        "systemctl start node",
        "orchestra service install agent",
        f"orchestra service start agent --timeout={WAIT_SECONDS}s",
    ]
    machine.power_on()
    machine.run(" && ".join(script))
