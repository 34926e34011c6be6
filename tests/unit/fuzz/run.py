"""Fuzzes targets, guided by coverage: python -m tests.unit.fuzz.run SECONDS FOLDER TARGET...

FOLDER/TARGET keeps the inputs that led somewhere new, for the next run, and the one that failed.
"""

import logging
import os
import sys
from pathlib import Path

import atheris

# This import installs our finder of moved modules. Installed later, that would come before the finder of atheris,
# and load all of Orchestra without instrumentation.
import orchestra  # noqa: F401

with atheris.instrument_imports(include=["orchestra", "orchestra_agent", "joserfc", "dns"]):
    from tests.unit.aio.http2.fuzz.targets import TARGETS
    from tests.unit.fuzz import decoders
    from tests.unit.fuzz.ingress_proxy import targets as ingress_proxy


def _fuzz(target: str, seconds: str, folder: Path) -> None:
    run, seeds = (decoders.TARGETS | ingress_proxy.TARGETS).get(target) or (TARGETS[target], ())
    folder.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(seeds):
        (folder / f"seed-{number}").write_bytes(seed)
    logging.disable(logging.WARNING)
    options = [f"-max_total_time={seconds}", "-max_len=4096", "-timeout=20", "-rss_limit_mb=1024"]
    atheris.Setup([sys.argv[0], *options, f"-artifact_prefix={folder}/failed-", str(folder)], run)
    atheris.Fuzz()


def main(seconds: str, folder: str, *targets: str) -> None:
    """Forks for each target, because the fuzzer ends its process, and instrumenting takes about a minute."""
    failed = []
    for target in targets:
        print(f"fuzz: {target} for {seconds} s", flush=True)
        # libFuzzer saves a failed input in an exit handler, which a child of `multiprocessing` would skip.
        if not os.fork():
            _fuzz(target, seconds, Path(folder, target))
            return
        _, status = os.wait()
        if status:
            failed.append(target)
    if failed:
        sys.exit(f"fuzz: these targets have failed: {' '.join(failed)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
