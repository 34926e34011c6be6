"""`./scripts/test --coverage`: runs a command, and reports the product's line coverage in all its processes.

While the command runs, the product's .pyc files contain probes (`probes.py`); the source stays as it is. The result
goes into `.coverage`, from which coverage.py makes its reports.
"""

import marshal
import struct
import subprocess
import sys
from collections.abc import Sequence
from importlib.util import MAGIC_NUMBER, cache_from_source
from pathlib import Path

from coverage import Coverage, CoverageData

from scripts.installer.programs import ROOT
from scripts.testing.probes import instrument

_PRODUCT = ("orchestra", "agents")
_GENERATED = ("_pb2.py", "_pb2_grpc.py")
_HITS_FILE = "build/coverage/hits"


def _install_probes(sources: Sequence[Path], hits_file: Path) -> list[tuple[Path, list[int]]]:
    """Writes the .pyc files and the file of hits. Returns the source file and the lines of each of its bytes."""
    probes: list[tuple[Path, list[int]]] = []
    for source in sources:
        code, lines = instrument(source, hits_file, len(probes))
        probes += [(source, each) for each in lines]
        # The header of a .pyc file that is valid for the source's modification time and size. Source: PEP 552.
        stat = source.stat()
        header = MAGIC_NUMBER + struct.pack("<III", 0, int(stat.st_mtime) & 0xFFFFFFFF, stat.st_size)
        cached = Path(cache_from_source(source))
        cached.parent.mkdir(exist_ok=True)
        cached.write_bytes(header + marshal.dumps(code))
    hits_file.parent.mkdir(parents=True, exist_ok=True)
    # Processes of an earlier run may still have the old file mapped.
    hits_file.unlink(missing_ok=True)
    hits_file.write_bytes(bytes(len(probes)))
    # Some tests run the product as another user.
    hits_file.chmod(0o666)
    return probes


def measure(root: Path, command: Sequence[str]) -> int:
    """Runs a command in the checkout `root`, and writes `.coverage` there. Returns the command's status."""
    found = (path for folder in _PRODUCT for path in (root / folder).rglob("*.py"))
    sources = sorted(path for path in found if not path.name.endswith(_GENERATED))
    hits_file = root / _HITS_FILE
    try:
        probes = _install_probes(sources, hits_file)
        status = subprocess.call(command, cwd=root)
        hits = hits_file.read_bytes()
    finally:
        for source in sources:
            Path(cache_from_source(source)).unlink(missing_ok=True)
        hits_file.unlink(missing_ok=True)

    executed: dict[str, set[int]] = {str(source): set() for source in sources}
    for hit, (source, lines) in zip(hits, probes, strict=True):
        if hit:
            executed[str(source)].update(lines)
    data = CoverageData(root / ".coverage")
    data.erase()
    data.add_lines(executed)
    data.write()
    return status


def main() -> int:
    print("test: compiling the product with probes", file=sys.stderr, flush=True)
    status = measure(ROOT, sys.argv[1:])
    coverage = Coverage(ROOT / ".coverage")
    coverage.load()
    with (ROOT / "build/coverage/report.txt").open("w") as report:
        percent = coverage.report(file=report, show_missing=True, skip_covered=True, precision=1)
    print(
        f"test: {percent:.1f} % of the product's statements ran; build/coverage/report.txt lists the others"
    )
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
