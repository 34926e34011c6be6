"""What users push."""

import json
import zipfile

from orchestra.features.registry.building.nodes import TargetCluster, TargetNode
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.platforms import platform_of
from orchestra.images.oci.targets import NodeTarget
from tests.images import Link, layer


def folder(path, files):
    """By name: a text, or bytes."""
    for name, contents in files.items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_bytes(contents.encode() if isinstance(contents, str) else contents)
    return path


def wheel(place, name, code, *, requires="", tag="py3-none-any"):
    """One module, whose main() is a script of the same name."""
    place.mkdir(parents=True, exist_ok=True)
    path, info = place / f"{name}-1-{tag}.whl", f"{name}-1.dist-info"
    needs = f"Requires-Dist: {requires}\n" if requires else ""
    with zipfile.ZipFile(path, "w") as made:
        made.writestr(f"{name}.py", code)
        made.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{needs}")
        made.writestr(f"{info}/WHEEL", f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n")
        made.writestr(f"{info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n")
        made.writestr(f"{info}/RECORD", "")
    return path


def elf(machine, size=2):
    """The header of a little-endian program."""
    return (b"\x7fELF" + bytes([size, 1])).ljust(18, b"\0") + machine.to_bytes(2, "little")


def docker_archive(**changed):
    """As Docker before version 25 saves: a layer that occurs twice is a link."""
    listed = [{"Config": "c.json", "RepoTags": ["web:1"], "Layers": ["2/layer.tar"]}]
    config = {"rootfs": {"diff_ids": [digest_of(b"files")]}}
    files = {"manifest.json": json.dumps(listed), "c.json": json.dumps(config), "first": "files"}
    return layer(files | {"2/layer.tar": Link("../first")} | changed)


def cluster(**kinds):
    """What finds these nodes. By name: a machine, and then its Python and its C library if it reports them."""

    async def find():
        return TargetCluster([TargetNode(name, target(kind)) for name, kind in kinds.items()])

    return find


def target(kind):
    machine, *programs = kind.split()
    return NodeTarget(platform_of(machine), *programs)
