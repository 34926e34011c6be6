"""An unprivileged system container, as Proxmox and Incus make them. It shares this machine's programs."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.integration.own_cgroups import joining, own_cgroups
from tests.waiting import until_blocking

ADDRESS = "10.77.0.2"
HOST_ADDRESS = "10.77.0.1"
FIRST_ID = 100_000

_OPENED = """
import os, sys
sys.path.insert(0, sys.argv[1])
from as_nobody import open_paths
open_paths()
os.execvp(sys.argv[2], sys.argv[2:])
"""
# As under LXC, /proc/sys is read-only except for the network's settings.
_BOOT = f"""
mount -t proc proc /proc
mount -t tmpfs -o mode=755 run /run
mount --bind /proc/sys/net /proc/tty
mount --bind -o ro /proc/sys /proc/sys
mount --move /proc/tty /proc/sys/net
ip link set lo up
ip address add {ADDRESS}/24 dev eth0
ip link set eth0 up
ip route add default via {HOST_ADDRESS}
"""


def _children(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


@contextlib.contextmanager
def system_container(home: Path) -> Iterator[list[str]]:
    """Yields the words that run a command as the container's root, in the folder `home`.

    Its ids 0 to 65535 are FIRST_ID and up on this machine, and it owns its cgroups.
    """
    with own_cgroups("container") as cgroups, contextlib.ExitStack() as ending:

        def start(*words: str) -> int:
            process = ending.enter_context(subprocess.Popen(words, cwd=home))
            ending.callback(process.kill)
            return process.pid

        for path in (home, *cgroups, *(file for each in cgroups for file in each.iterdir())):
            os.chown(path, FIRST_ID, FIRST_ID)
        opened = (sys.executable, "-P", "-c", _OPENED, str(Path(__file__).parent / "network"))
        users = start(*opened, "unshare", "--user", "sleep", "infinity")
        until_blocking(Path(f"/proc/{users}/comm").read_text, lambda name: name == "sleep\n")
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{users}/{name}").write_text(f"0 {FIRST_ID} 65536")
        outer = start(
            *f"nsenter -t {users} -U -m unshare --net --mount --uts --ipc --pid --kill-child".split(),
            *("sh", "-c", "while :; do sleep 1000; done"),
        )
        (init,) = until_blocking(lambda: _children(outer))
        cable = f"""ip link add cable type veth peer name eth0 netns {init}
            ip address add {HOST_ADDRESS}/24 dev cable; ip link set cable up"""
        subprocess.run(["sh", "-ec", cable], check=True)
        ending.callback(subprocess.run, ["ip", "link", "delete", "cable"], check=True)
        inside = [*joining(cgroups), *f"nsenter -t {init} -U -m -n -u -i -p env -C".split(), str(home)]
        subprocess.run([*inside, "sh", "-ec", _BOOT], check=True)
        yield [*inside, f"HOME={home}", f"TMPDIR={home}"]
