"""Boots the disks of `node_image.py` as a node, whose agent is the unit that `orchestra service install` writes."""

import json
import shlex
from collections.abc import Mapping
from pathlib import Path

from scripts.virtual import node_image
from scripts.virtual.machine import WAIT_SECONDS, Machine

DATA_DIR = "/var/lib/orchestra-agent"
_BOOT_UNIT = """[Unit]
Before=network.target ssh.service
[Service]
Type=oneshot
RemainAfterExit=yes
{commands}
[Install]
WantedBy=multi-user.target
"""


class NodeMachine(Machine):
    """A machine with this checkout's code, from `node_image.make_code_disk`. Its node gets the name of `folder`."""

    # The console is a file of this machine, so the logs there survive a power cut and a full disk.
    kernel_options = ("loglevel=7", "systemd.journald.forward_to_console=1")

    def __init__(self, folder: Path, address: str, code: Path, memory: str = "2G") -> None:
        super().__init__(node_image.system_image(), folder, address, code, memory)
        # These run at each boot, before the agent.
        self.boot_commands = [f"mount -o ro /dev/ubdb {node_image.CODE}"]

    def set_up(self, files: Mapping[str, str] | None = None) -> None:
        """Boots the machine for the first time, and writes texts by their paths."""
        name = self.folder.name
        commands = "\n".join(f"ExecStart={command}" for command in self.boot_commands)
        all_files = {
            "/etc/hostname": name,
            "/etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {name}\n",
            "/etc/resolv.conf": "nameserver 127.0.0.1\n",
            "/etc/systemd/system/node.service": _BOOT_UNIT.format(commands=commands),
            **(files or {}),
        }
        script = [
            "mkdir -p /etc/orchestra",
            *(f"printf %s {shlex.quote(text)} >{path}" for path, text in all_files.items()),
            f"hostname {name}",
            "systemctl enable -q --no-reload node",
            "systemctl start node",
        ]
        self.power_on()
        self.run(" && ".join(script))

    def start_agent(self, settings: Mapping[str, str], files: Mapping[str, str] | None = None) -> None:
        """Calls `set_up`, and installs and starts an agent with these settings."""
        all_settings = {"name": self.folder.name, "data-dir": DATA_DIR, **settings}
        self.set_up({"/etc/orchestra/agent.yaml": json.dumps(all_settings), **(files or {})})
        self.run(
            "chmod 600 /etc/orchestra/agent.yaml && orchestra service install agent"
            f" && orchestra service start agent --timeout={WAIT_SECONDS}s && sync"
        )
