"""Makes the test image from the running Python, and serves it to the node's agent.

The image has only the files that `probe.py` loads, so it fits any architecture and C library.
"""

import io
import os
import socket
import struct
import subprocess
import sys
import tarfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.node_check import probe
from orchestra.hosts.node_check.pods import NAME
from orchestra.images.oci import labels, media_types
from orchestra.images.oci.references import CHECK_REPOSITORY
from orchestra.images.trees import Blob, ImageTree, canonical_json, descriptor_of, image_of
from orchestra_agent.node.program_platform import own_platform

# All files are in this folder, which no node has. So the command cannot start where the image is ignored.
_FOLDER: Final = f"/{NAME}"
_FLAGS: Final = ("-S", "-B", "-P", "-X", "utf8")
# Loads the probe $1, and prints the auxiliary vector, the program's path, its modules, and its memory map.
_LIST_FILES: Final = """import os, sys
exec(open(sys.argv[1]).read(), {"__name__": "probe"})
print(open("/proc/self/auxv", "rb").read().hex(), os.readlink("/proc/self/exe"), sep="\\n")
for name, module in sys.modules.items():
    if getattr(module, "__file__", ""):
        print("module", name, module.__file__)
print(open("/proc/self/maps").read())"""
# The entry of the auxiliary vector with the address of the dynamic loader. Source: getauxval(3).
_AT_BASE: Final = 7
# Before version 2.34, glibc loads these only when it resolves a name.
_RESOLVERS: Final = ("libnss_dns.so.2", "libresolv.so.2")


def _collect() -> tuple[dict[str, Path], list[str]]:
    """Returns the image's files by their paths in _FOLDER, and its command. Raises: OrchestraError."""
    command = [sys.executable, *_FLAGS, "-c", _LIST_FILES, probe.__file__]
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode:
        raise OrchestraError(f"{sys.executable} fails: {os.fsdecode(done.stderr).strip()}")
    vector, executable, *lines = os.fsdecode(done.stdout).splitlines()
    files = {"probe.py": Path(probe.__file__)}
    mapped: dict[int, Path] = {}
    for line in lines:
        fields = line.split(maxsplit=5)
        if line.startswith("module "):
            _, name, file = line.split(" ", 2)
            path = Path(file)
            package = name.split(".") if path.stem == "__init__" else name.split(".")[:-1]
            files["/".join(["modules", *package, path.name])] = path
        elif len(fields) == 6 and fields[5].startswith("/"):
            mapped[int(fields[0].partition("-")[0], 16)] = Path(fields[5])
    # A Python without a loader is static, or was started by running the loader as a program.
    loader = mapped.get(dict(struct.iter_unpack("LL", bytes.fromhex(vector))).get(_AT_BASE, 0))
    program = Path(executable)
    if loader is None and ".so" in program.name:
        loader = program
        program = next(each for each in mapped.values() if each.name.startswith("python"))
    files["python"] = program
    libraries = {each for each in mapped.values() if ".so" in each.name} - {*files.values()}
    for folder in {each.parent for each in libraries}:
        # The loader looks for a library by its soname, which is usually a link beside it.
        for path in folder.glob("*.so*"):
            if path.name in _RESOLVERS or path.resolve() in libraries:
                files[f"lib/{path.name}"] = path.resolve()
    start = [f"{_FOLDER}/lib/{loader.name}", "--library-path", f"{_FOLDER}/lib"] if loader else []
    # A frozen module names a file that need not exist.
    existing = {name: path for name, path in files.items() if path.is_file()}
    return existing, [*start, f"{_FOLDER}/python", *_FLAGS, f"{_FOLDER}/probe.py"]


def _needed_bytes(path: Path) -> int:
    """Returns a file's size, without the debug information that follows the segments of an ELF file.

    That is most of some builds of Python. Source: elf(5).
    """
    with path.open("rb") as file:
        header = file.read(64)
        if not header.startswith(b"\x7fELF"):
            return path.stat().st_size
        is_64_bit = header[4] == 2
        table_offset, entry_bytes, count = struct.unpack_from(
            "=32xQ14xHH" if is_64_bit else "=28xI10xHH", header
        )
        file.seek(table_offset)
        # The offset and the size of each segment.
        segments = [
            struct.unpack_from("=8xQ16xQ" if is_64_bit else "=4xI8xI", file.read(entry_bytes))
            for _ in range(count)
        ]
    return int(max(map(sum, segments)))


def _layer(files: Mapping[str, Path]) -> bytes:
    """Returns a tar archive. It is not compressed, because it only passes the loopback device."""
    buffer = io.BytesIO()
    stored: dict[Path, str] = {}
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, path in sorted(files.items()):
            entry = tarfile.TarInfo(f"{NAME}/{name}")
            entry.mode = 0o755
            if path in stored:
                entry.type = tarfile.LNKTYPE
                entry.linkname = stored[path]
                archive.addfile(entry)
                continue
            stored[path] = entry.name
            entry.size = _needed_bytes(path)
            with path.open("rb") as file:
                archive.addfile(entry, file)
    return buffer.getvalue()


def build_image(keep_seconds: int) -> ImageTree:
    """Returns the image, which a node removes when it has been unused for `keep_seconds`.

    Raises: OrchestraError, OSError.
    """
    files, command = _collect()
    data = _layer(files)
    layer = Blob(descriptor_of(media_types.OCI_LAYER, data), data)
    config = {
        **own_platform()._asdict(),
        "rootfs": {"type": "layers", "diff_ids": [layer.descriptor.digest]},
        "config": {
            "Entrypoint": command,
            "Env": [f"PYTHONHOME={_FOLDER}", f"PYTHONPATH={_FOLDER}/modules"],
            "Labels": {labels.KEEP_SECONDS: str(keep_seconds)},
        },
    }
    return image_of(canonical_json(config), [layer])


@contextmanager
def serving(image: ImageTree) -> Iterator[str]:
    """Serves an image on loopback, as a registry does, and yields its name. Raises: OSError."""
    contents = {each.descriptor.digest: each.contents for each in image.blobs}
    contents[image.descriptor.digest] = image.data

    class Handler(BaseHTTPRequestHandler):
        def handle(self) -> None:
            # The agent tries HTTPS first. This ends its handshake, which need not contain a line break.
            if self.connection.recv(1, socket.MSG_PEEK).isalpha():
                super().handle()

        def do_HEAD(self) -> bytes:
            body = contents.get(self.path.rpartition("/")[2])
            data = body if isinstance(body, bytes) else b""
            self.send_response_only(HTTPStatus.OK if data or self.path == "/v2/" else HTTPStatus.NOT_FOUND)
            self.send_header("Content-Type", media_types.OCI_MANIFEST)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            return data

        def do_GET(self) -> None:
            self.wfile.write(self.do_HEAD())

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}/{CHECK_REPOSITORY}@{image.descriptor.digest}"
        finally:
            server.shutdown()
