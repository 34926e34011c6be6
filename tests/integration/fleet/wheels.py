"""Wheels for tests, made without a build."""

import zipfile
from collections.abc import Mapping
from pathlib import Path

from orchestra.hosts.fleet.bundles.source import running_source


def write_wheel(folder: Path, name: str, version: str, files, requires=(), tag="py3-none-any") -> Path:
    stem = f"{name.replace('-', '_')}-{version}"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    files = {
        **files,
        f"{stem}.dist-info/METADATA": metadata + "".join(f"Requires-Dist: {each}\n" for each in requires),
        f"{stem}.dist-info/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    record = f"{stem}.dist-info/RECORD"
    files[record] = "".join(f"{each},,\n" for each in (*files, record))
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for file, content in files.items():
            wheel.writestr(file, content)
    return path


def wheel_of(folder: Path, version: str, edits: Mapping[str, str] = {}) -> Path:
    """This checkout as another version. edits: text to append to files, such as "orchestra_agent/__init__.py"."""
    source = running_source()
    files = {each.name: each.content for each in source.files if ".dist-info/" not in each.name}
    first = "orchestra/__init__.py"
    files[first] = files[first].replace(f'"{source.version}"'.encode(), f'"{version}"'.encode())
    for name, text in edits.items():
        files[name] += text.encode()
    return write_wheel(folder, "orchestra-cluster", version, files, source.requirements)
