"""Builds Debian 13 for arm64 with the kernel for 16K pages, as a Raspberry Pi 5 has, and Orchestra for it.

The packages are only unpacked, so no program for Arm runs on this machine. A script does what init would.
"""

import asyncio
import lzma
import shutil
import subprocess
import sys
from pathlib import Path

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from scripts.virtual.image import bootstrap, cached, make_disk, run

PACKAGES = (
    "base-files,busybox-static,kmod,libstdc++6,netbase,nftables,python3,linux-image-arm64-16k,tiny-initramfs"
)
# What the kernel needs to mount its root.
MODULES = ("virtio_blk", "crc32c_generic", "ext4")
FIRST_INIT = """\
#!/busybox sh
for module in /*.ko; do /busybox insmod $module; done
/busybox mount -t devtmpfs dev /dev
until /busybox mount -t ext4 /dev/vda /new; do /busybox sleep 1; done
exec /busybox switch_root /new /init
"""
# The second disk has Orchestra and the join string. The address is the one that qemu's user network forwards to.
INIT = """\
#!/usr/bin/busybox sh
export PATH=/usr/sbin:/usr/bin
/usr/bin/busybox --install -s /usr/bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t cgroup2 groups /sys/fs/cgroup
mount -t devtmpfs dev /dev; mkdir -p /dev/pts /dev/shm; mount -t devpts pts /dev/pts; mount -t tmpfs run /run
mkdir -p /opt; mount -t ext4 /dev/vdb /opt
/usr/sbin/modprobe virtio_net; hostname pi
ip link set lo up; ip link set eth0 up; ip address add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2
ORCHESTRA_JOIN=$(cat /opt/join) python3 -c 'from orchestra.cli.entry import main; raise SystemExit(main())' \\
    agent --name pi --data-dir /var/lib/orchestra
echo "the agent has ended with $?"
poweroff -f
"""
FILES = {
    "init": INIT,
    "etc/passwd": "root:x:0:0::/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/resolv.conf": "",
    "usr/lib/python3/dist-packages/orchestra.pth": "/opt/packages\n",
}


def image() -> Path:
    """The folder that holds `disk`, `kernel`, `initrd` and `busybox`."""
    return cached("arm64", (PACKAGES, MODULES, FIRST_INIT, FILES), _build)


def _build(work: Path) -> Path:
    root = work / "root"
    built = work / "image"
    bootstrap(root, "--variant=extract", "--architectures=arm64", f"--include={PACKAGES}")
    for name, text in FILES.items():
        (root / name).unlink(missing_ok=True)
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (root / "init").chmod(0o755)
    (version,) = (path.name for path in (root / "usr/lib/modules").iterdir())
    run("depmod", "-b", str(root), version)
    built.mkdir()
    shutil.copy(root / f"boot/vmlinuz-{version}", built / "kernel")
    shutil.copy(root / "usr/bin/busybox", built)
    _make_initrd(root, version, work / "initrd", built / "initrd")
    make_disk(root, built / "disk", "4G")
    return built


def _make_initrd(root: Path, version: str, folder: Path, initrd: Path) -> None:
    for name in ("dev", "new"):
        (folder / name).mkdir(parents=True)
    needed = run("modprobe", "-d", str(root), "-S", version, "--show-depends", "--all", *MODULES).splitlines()
    paths = dict.fromkeys(Path(line.split()[1]) for line in needed if line.startswith("insmod "))
    for number, path in enumerate(paths):
        (folder / f"{number:02}.ko").write_bytes(lzma.decompress(path.read_bytes()))
    shutil.copy(root / "usr/bin/busybox", folder)
    (folder / "init").write_text(FIRST_INIT)
    (folder / "init").chmod(0o755)
    names = "\n".join(path.name for path in folder.iterdir()).encode()
    with initrd.open("wb") as file:
        subprocess.run(
            ["cpio", "--quiet", "-o", "-H", "newc"], input=names, stdout=file, cwd=folder, check=True
        )


def unpack_orchestra(folder: Path) -> None:
    """Puts this checkout and its libraries into a folder, as `orchestra fleet` would send them to that Debian."""
    facts = MachineFacts(
        user_arch="aarch64", libc="glibc", libc_version=(2, 41), python="python3", python_version=(3, 13)
    )
    bundle = asyncio.run(
        BundleBuilder(say=lambda text: print(f"vm: {text}", file=sys.stderr)).for_host(facts)
    )
    for part in (bundle.code, bundle.libraries):
        run("tar", "-xzf", str(part.archive), "-C", str(folder))
