"""Makes the images of `./scripts/conformance --nfs`, under the names that the driver's manifests use.

`./scripts/install` does not bring the driver, so the user names a folder with its program and its manifests.
The sidecars are those of `--csi`, whatever versions the manifests name. `__main__.py` calls this module.
"""

import hashlib
import re
import tempfile
from pathlib import Path

from scripts.installer.programs import TOOLS
from scripts.official import images
from scripts.official.drivers.images import SIDECARS
from scripts.virtual import node_image
from scripts.virtual.image import run

# The registry's folder, which lasts from one run to the next.
STORAGE = TOOLS / "conformance-registry-nfs"
_MANIFESTS = ("rbac-csi-nfs.yaml", "csi-nfs-driverinfo.yaml", "csi-nfs-controller.yaml", "csi-nfs-node.yaml")
_PROGRAM = "nfsplugin"
# The manifests are for csi-provisioner 5. Version 6 always has this feature, and refuses the flag.
_OBSOLETE_FLAG = "--feature-gates=HonorPVReclaimPolicy=true"
# The driver runs these programs of Debian. The keys are their paths on a node, and the values those in the image.
_TOOLS = {
    "/usr/bin/mount": "bin/mount",
    "/usr/bin/umount": "bin/umount",
    "/usr/sbin/mount.nfs": "sbin/mount.nfs",
}
_TOOL_SETTINGS = ("etc/netconfig", "etc/protocols", "etc/services")


def why_incomplete(folder: Path) -> str:
    """Returns what the user must do to supply the driver in a folder, or "" if it is there."""
    missing = [name for name in (_PROGRAM, *_MANIFESTS) if not (folder / name).is_file()]
    if not missing:
        return ""
    return (
        f"{folder} lacks {', '.join(missing)}. The manifests are in deploy/v4.12.1 of csi-driver-nfs, and the "
        f"program is /{_PROGRAM} in the image registry.k8s.io/sig-storage/{_PROGRAM}:v4.12.1"
    )


def manifests(folder: Path) -> str:
    """Returns the driver's manifests as one stream of YAML documents, without the flag `_OBSOLETE_FLAG`."""
    lines = "\n---\n".join((folder / name).read_text() for name in _MANIFESTS).splitlines()
    return "\n".join(line for line in lines if _OBSOLETE_FLAG not in line)


def provide(folder: Path, registry: str) -> None:
    """Pushes the suite's images and the driver's to the registry, unless it has them from the same sources."""
    images.provide_to(registry, STORAGE)
    sources = [
        Path(__file__),
        SIDECARS.with_suffix(".stamp"),
        *(folder / name for name in (_PROGRAM, *_MANIFESTS)),
    ]
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    stamp = STORAGE / "nfs-stamp"
    if stamp.exists() and stamp.read_text() == digest:
        return
    with tempfile.TemporaryDirectory() as work:
        maker = images.Maker(Path(work), registry)
        for program, tag in sorted(set(re.findall(r"image: \S+/sig-storage/(\S+):(\S+)", manifests(folder)))):
            if program == _PROGRAM:
                _add_mount_tools(maker)
            maker.copy((folder if program == _PROGRAM else SIDECARS) / program, program)
            maker.layer("empty", program, entry=f"/{program}")
            maker.push(program, f"sig-storage/{program}:{tag}")
    stamp.write_text(digest)


def _add_mount_tools(maker: images.Maker) -> None:
    """Adds `mount` and its NFS helper from the nodes' system, since this machine may have no NFS client."""
    system = node_image.system_image() / "root"
    for program, path in _TOOLS.items():
        maker.copy(f"{system}{program}", path)
        for library in re.findall(r"(?<!\S)/\S+", run("chroot", str(system), "ldd", program)):
            maker.copy(f"{system}{library}", library)
    for path in _TOOL_SETTINGS:
        maker.copy(system / path, path, 0o644)
    maker.link({"sbin/umount.nfs": "mount.nfs", "sbin/umount.nfs4": "mount.nfs"})
    for name in ("run", "tmp"):
        (maker.root / name).mkdir()
