"""A mirror of Debian's archive in a folder, whose packages have this machine's HAProxy and wireguard-go."""

import hashlib
import io
import lzma
import re
import subprocess
import tarfile
from pathlib import Path

from orchestra.base.system.portability import cpu_architecture
from orchestra.features.backups.restic.locating import find_restic
from orchestra.features.ingress.model.haproxy_program import find_haproxy
from orchestra.features.mesh.model.wireguard_program import find_wireguard_go
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.debian.programs import ARCHITECTURES
from tests.unit.hosts.debian.signing import clear_signed, key

_LIBRARIES = "usr/lib/any-linux-gnu"


def _deb(files: dict[str, bytes | str]) -> bytes:
    """A text in place of a file's content makes a link."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"./{name}")
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    members = {"debian-binary": b"2.0\n", "control.tar": b"odd", "data.tar": data.getvalue()}
    return b"!<arch>\n" + b"".join(
        f"{name:<48}{len(content):<10}`\n".encode() + content + b"\n" * (len(content) % 2)
        for name, content in members.items()
    )


class Mirror:
    def __init__(self, folder: Path, *, has_restic: bool = False) -> None:
        self.folder = folder
        self.archive = DebianArchive((folder / "debian").as_uri(), [key().public_key()])
        (program,) = find_haproxy().command
        self._program = Path(program).read_bytes()
        libraries: dict[str, bytes | str] = {}
        for path in map(Path, re.findall(r"/\S+", subprocess.check_output(["ldd", program], text=True))):
            libraries[f"{_LIBRARIES}/{path.name}.0"] = path.read_bytes()
            libraries[f"{_LIBRARIES}/{path.name}"] = f"{path.name}.0"
        base = self._package("", "base-files", "1", {"usr/share/common-licenses/GPL-2": b"GPL"})
        if find_wireguard_go():
            program = Path(find_wireguard_go()).read_bytes()
            base += self._package("", "wireguard-go", "1", {"usr/bin/wireguard": program})
        if has_restic:
            base += self._package("", "restic", "1", {"usr/bin/restic": Path(find_restic()).read_bytes()})
        self._publish("", base + self._package("", "libs", "1", libraries) + self._haproxy("", "1"))
        self._publish("-security", "")

    def fix(self, version: str, program: bytes = b"") -> None:
        """Publishes a security fix of HAProxy."""
        self._publish("-security", self._haproxy("-security", version, program))

    def _haproxy(self, suffix: str, version: str, program: bytes = b"") -> str:
        files = {"usr/sbin/haproxy": program or self._program, "usr/share/doc/haproxy/copyright": b"GPL"}
        return self._package(suffix, "haproxy", version, files | {"etc/default/haproxy": b""})

    def _package(self, suffix: str, name: str, version: str, files) -> str:
        deb = _deb(files)
        self._write(f"debian{suffix}/pool/{name}_{version}.deb", deb)
        return (
            f"Package: {name}\nVersion: {version}\nDepends: libs\nSection: libs\nSize: {len(deb)}\n"
            f"Filename: pool/{name}_{version}.deb\nSHA256: {hashlib.sha256(deb).hexdigest()}\n\n"
        )

    def _publish(self, suffix: str, packages: str) -> None:
        suite, listed = f"debian{suffix}/dists/trixie{suffix}", lzma.compress(packages.encode())
        name = f"main/binary-{ARCHITECTURES[cpu_architecture()]}/Packages.xz"
        self._write(f"{suite}/{name}", listed)
        text = (
            f"Codename: trixie{suffix}\nSHA256:\n {hashlib.sha256(listed).hexdigest()} {len(listed)} {name}"
        )
        self._write(f"{suite}/InRelease", clear_signed(text))

    def _write(self, name: str, content: bytes) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(content)
