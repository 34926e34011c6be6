"""`./scripts/test --record`: measures which files of tests run each statement of the product, child processes included.

It copies the checkout, adds probes to the copy (`probes.py`), runs the tests there, prints the line coverage, and
writes the map by which `./scripts/test --changed` selects tests. The checkout may be edited meanwhile.
"""

import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote

from scripts.installer.programs import ROOT
from scripts.testing import checkout, probes
from scripts.testing.coverage_map import MAP_FILE, PRODUCT, CoverageMap, FunctionCoverage, TestSet
from scripts.testing.statements import IMPORT_TIME, Scopes, by_scope, fingerprint

_COPY = ROOT / "build" / "coverage"
_MISSED_FILE = "build/not-covered.txt"

# The statements of each source file. Their order is that of the bytes which the probes set.
Product = Mapping[str, Scopes]


def copy_checkout(root: Path, copy: Path) -> None:
    """Copies the working tree with its history, from which tests build released versions."""
    shutil.rmtree(copy, ignore_errors=True)
    checkout.git(root, "clone", "--quiet", "--no-checkout", ".", str(copy))
    checkout.git(copy, "reset", "--quiet")
    for file in checkout.files(root):
        (copy / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(root / file, copy / file, follow_symlinks=False)


def read_product(root: Path) -> Product:
    files = [file for file in checkout.files(root) if file.startswith(PRODUCT) and file.endswith(".py")]
    return {file: by_scope((root / file).read_text()) for file in files}


def add_probes(root: Path, product: Product) -> None:
    """Rewrites the source files below `root`, and creates the file that their probes write to."""
    hits_file = root / probes.HITS_FILE
    offset = 0
    for file, scopes in product.items():
        statements = [statement for scope in scopes.values() for statement in scope]
        (root / file).write_text(probes.instrument((root / file).read_text(), statements, offset, hits_file))
        offset += len(statements)
    (root / probes.HITS_OF_TESTS).mkdir(parents=True)
    hits_file.write_bytes(bytes(offset))
    # Some tests run the product as another user.
    hits_file.chmod(0o666)


def read_hits(root: Path, product: Product) -> tuple[CoverageMap, dict[str, list[int]]]:
    """Returns what the probes have recorded: the map, and for each source file the lines that nothing ran."""
    records = sorted((root / probes.HITS_OF_TESTS).iterdir())
    # This one has what ran while pytest collected the tests.
    collection = (root / probes.HITS_FILE).read_bytes()
    by_offset: list[TestSet] = [0] * len(collection)
    for bit, record in enumerate(records):
        for hit in re.finditer(b"\x01", record.read_bytes()):
            by_offset[hit.start()] |= 1 << bit

    coverage = CoverageMap([unquote(record.name) for record in records], {file: {} for file in product})
    missed: dict[str, list[int]] = {file: [] for file in product}
    start = 0
    for file, scopes in product.items():
        for name, statements in scopes.items():
            if name != IMPORT_TIME:
                by_statement = by_offset[start : start + len(statements)]
                coverage.files[file][name] = FunctionCoverage(fingerprint(statements), by_statement)
            for offset, statement in enumerate(statements, start):
                if not by_offset[offset] and not collection[offset]:
                    missed[file].append(statement.node.lineno)
            start += len(statements)
    return coverage, missed


def summary(product: Product, missed: Mapping[str, list[int]]) -> str:
    """Returns a table of the line coverage of each top-level package and of the whole product."""
    statements: Counter[str] = Counter()
    not_run: Counter[str] = Counter()
    for file, scopes in product.items():
        package = "/".join(Path(file).parent.parts[:2])
        statements[package] += sum(map(len, scopes.values()))
        not_run[package] += len(missed[file])
    rows = [(package, count, not_run[package]) for package, count in sorted(statements.items()) if count]
    rows.append(("total", statements.total(), not_run.total()))
    lines = [f"{'package':24} statements  not run  covered"]
    lines += [f"{name:24} {count:10} {left:8} {1 - left / count:8.2%}" for name, count, left in rows]
    return "\n".join(lines)


def main() -> int:
    if os.geteuid() != 0:
        print("test: --record needs root, because many tests are left out without it", file=sys.stderr)
        return 2
    print(f"test: adding probes to a copy of the checkout in {_COPY.relative_to(ROOT)}", flush=True)
    copy_checkout(ROOT, _COPY)
    product = read_product(_COPY)
    subprocess.run([_COPY / "scripts/setup"], check=True)
    add_probes(_COPY, product)
    # With CI set, a run that leaves out a test fails.
    run = subprocess.run(
        [_COPY / "scripts/test", "-q", "--repeat-failures"], env={**os.environ, "CI": "1"}, check=False
    )

    coverage, missed = read_hits(_COPY, product)
    lines = [f"{file}:{line}\n" for file, numbers in missed.items() for line in sorted(numbers)]
    (ROOT / _MISSED_FILE).write_text("".join(lines))
    print(summary(product, missed))
    print(f"test: {_MISSED_FILE} lists the statements that no test ran")
    if run.returncode:
        print(f"test: {MAP_FILE} is unchanged, because the tests have not passed", file=sys.stderr)
        return 1
    coverage.save(ROOT)
    shutil.rmtree(_COPY)
    print(f"test: {MAP_FILE} is up to date; commit it")
    return 0


if __name__ == "__main__":
    sys.exit(main())
