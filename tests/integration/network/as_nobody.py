"""Runs a command as an ordinary user: `as_nobody.py [--equipped] COMMAND...`.

The checkout, Python and the working directory may lie below directories that only root may enter. In the
command's mount namespace, open directories lead to these and to nothing else there. With `--equipped`, the
user has a range in /etc/subuid there, and may open /dev/net/tun. Otherwise it has none, whatever the machine has.
"""

import os
import stat
import sys
import tempfile
from pathlib import Path

from orchestra_agent.runtime.spawner.linux import syscalls

NOBODY = 65534
FIRST_ID, IDS = 200_000, 65_536


def _cover_ids(*, is_equipped: bool) -> None:
    # On a file system of their own: nothing can be mounted over a file that has been deleted.
    with tempfile.TemporaryDirectory() as folder:
        syscalls.mount("ids", folder, "tmpfs", 0, "")
        Path(folder, "ids").write_text(f"nobody:{FIRST_ID}:{IDS}\n" * is_equipped)
        for path in filter(os.path.exists, ("/etc/subuid", "/etc/subgid")):
            syscalls.mount(f"{folder}/ids", path, "", syscalls.MS_BIND)
        syscalls.unmount(folder)
    if is_equipped:
        syscalls.mount("devices", "/dev/net", "tmpfs", 0, "mode=755")
        os.mknod("/dev/net/tun", stat.S_IFCHR, os.makedev(10, 200))
        os.chmod("/dev/net/tun", 0o666)


def open_paths() -> None:
    """Enters a mount namespace in which all users reach the checkout, Python and the working directory."""
    os.umask(0o022)
    syscalls.unshare(syscalls.CLONE_NEWNS)
    syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    here, checkout = Path.cwd(), Path(__file__).parents[3]
    needed = (here, checkout / "agents", checkout / "orchestra", Path(sys.prefix), Path(sys.base_prefix))
    for path, descriptor in {path: os.open(path, os.O_PATH) for path in needed}.items():
        for parent in reversed(path.parents):
            if parent.exists() and not parent.stat().st_mode & stat.S_IXOTH:
                syscalls.mount("open", str(parent), "tmpfs", 0, "mode=755")
        if not path.exists():
            path.mkdir(parents=True)
            syscalls.mount(f"/proc/self/fd/{descriptor}", str(path), "", syscalls.MS_BIND)
    os.chdir(here)


if __name__ == "__main__":
    open_paths()
    command = sys.argv[1 + (sys.argv[1] == "--equipped") :]
    _cover_ids(is_equipped=sys.argv[1] == "--equipped")
    os.setgroups([])
    os.setgid(NOBODY)
    os.setuid(NOBODY)
    os.execve(command[0], command, os.environ | {"HOME": os.getcwd()})
