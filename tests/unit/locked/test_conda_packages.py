"""Reading conda's packages for a host."""

import io
import json
import random
import tarfile
import zipfile

import pytest

from orchestra.locked.conda_packages import CORRUPTION_ERRORS, files_of, zstd

PLACEHOLDER = "/a/long/placeholder"


def packed(files):
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return zstd.compress(made.getvalue())


@pytest.fixture
def package(tmp_path):
    place = PLACEHOLDER.encode()
    files = {
        "bin/python": b"\0" + place + b"/a:" + place + b"/b\0end",
        "bin/python3": "python",
        "lib/A": place + b"/lib",
        "lib/a": place,
        "include/a": b"",
    }
    paths = [
        {"_path": "bin/python", "prefix_placeholder": PLACEHOLDER, "file_mode": "binary"},
        {"_path": "lib/A", "prefix_placeholder": PLACEHOLDER, "file_mode": "text"},
        {"_path": "lib/a"},
    ]
    with zipfile.ZipFile(path := tmp_path / "python.conda", "w") as outer:
        outer.writestr(zipfile.ZipInfo("pkg-python.tar.zst"), packed(files))
        info = {"info/paths.json": json.dumps({"paths": paths}).encode()}
        outer.writestr(zipfile.ZipInfo("info-python.tar.zst"), packed(info))
    return path


def test_links_modes_and_names_stay_and_the_prefix_is_written(package):
    found = list(files_of(package, "/opt", lambda name: not name.startswith("include")))
    assert {entry.name: entry.linkname or content for entry, content in found} == {
        "bin/python": b"\0/opt/a:/opt/b" + bytes(2 * 15) + b"\0end",
        "bin/python3": "python",
        "lib/A": b"/opt/lib",
        "lib/a": PLACEHOLDER.encode(),
    }
    assert all((entry.size, entry.mode) == (len(content), 0o755) for entry, content in found)


def test_a_prefix_that_does_not_fit_into_a_program_is_refused(package):
    with pytest.raises(ValueError, match="no room"):
        list(files_of(package, f"{PLACEHOLDER}/longer", bool))


def test_a_damaged_package_raises_only_what_its_caller_expects(package):
    whole, chance, refused = package.read_bytes(), random.Random(1), 0
    for _ in range(300):
        at = chance.randrange(len(whole))
        package.write_bytes(whole[:at] + chance.randbytes(1) + whole[at + 1 :])
        try:
            list(files_of(package, "/opt", bool))
        except (*CORRUPTION_ERRORS, OSError):
            refused += 1
    assert refused > 100
