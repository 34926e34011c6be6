"""Builds the disk of the row `selinux`: the Debian of `scripts/virtual/image.py`, with its SELinux policy."""

from pathlib import Path

from scripts.harness.own_network import machine_network
from scripts.system_matrix import lan
from scripts.virtual import image

_PACKAGES = f"{image.PACKAGES},sudo,python3-venv,selinux-policy-default,policycoreutils,selinux-utils"
_HOOKS = (
    *image.HOOKS,
    """sed -i 's/^SELINUX=.*/SELINUX=enforcing/' "$1/etc/selinux/config" """,
)
_FILES = {
    "etc/resolv.conf": f"nameserver {lan.ROUTER}\n",
    # Without auditd, the kernel logs the denials.
    "etc/sysctl.d/denials.conf": "kernel.printk_ratelimit = 0\n",
}
_FILE_CONTEXTS = "/etc/selinux/default/contexts/files/file_contexts"


def selinux_image() -> Path:
    """Returns the folder with `disk`, and with root's SSH key in `key`."""
    with machine_network():
        return image.cached("selinux", (_PACKAGES, _HOOKS, image.FILES, _FILES), _build)


def _build(work: Path) -> Path:
    root = work / "root"
    image.install_debian(root, _PACKAGES, _HOOKS)
    image.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(work / "key"))
    for name, text in {**_FILES, "root/.ssh/authorized_keys": (work / "key.pub").read_text()}.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    image.run("chroot", str(root), "setfiles", "-F", "-m", _FILE_CONTEXTS, "/")
    built = image.make_image(root, work / "image")
    for name in ("key", "key.pub"):
        (work / name).rename(built / name)
    return built
