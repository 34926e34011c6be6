"""Unpacks other versions of HAProxy than the machine's, from Debian's suites, with their own libraries."""

import re
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from scripts.installer.programs import ROOT, TOOLS
from scripts.installer.steps import APT, NotInstalled, make_once, run, say
from scripts.installer.suites import apt_options

# For each tool: the sets of suites to try. Unstable suites move on to untested versions, and their packages
# are sometimes not installable, so the next set takes over.
SUITES = {
    "haproxy-bundled": [("trixie",)],
    "haproxy-newest": [("experimental", "sid"), ("sid",), ("testing",), ("stable",)],
}
_LAUNCHER = """#!/bin/sh
lib=${0%/*}/../lib
OPENSSL_CONF=/dev/null exec "$lib/loader" --inhibit-cache --library-path "$lib" --argv0 "$0" "$lib/haproxy" "$@"
"""


def install(name: str) -> None:
    """Makes TOOLS/NAME/bin/haproxy, which is of a tested version."""

    def make() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled(f"{name} is made of Debian's packages, and apt-get is missing")
        for suites in SUITES[name]:
            say(f"unpacking the HAProxy of Debian's {suites[0]} into {TOOLS / name} (once)")
            with tempfile.TemporaryDirectory(dir=TOOLS) as work:
                try:
                    made = _unpack(_download(suites, Path(work)), Path(work))
                except NotInstalled as error:
                    say(str(error))
                    continue
                shutil.rmtree(TOOLS / name, ignore_errors=True)
                made.rename(TOOLS / name)
                return
        raise NotInstalled(f"no suite of Debian has provided {name}")

    make_once(
        name, [Path(__file__).resolve(), ROOT / "orchestra/features/ingress/model/haproxy_program.py"], make
    )


def _download(suites: Sequence[str], work: Path) -> list[Path]:
    """Returns the packages of HAProxy and its libraries."""
    from orchestra.features.ingress.model.haproxy_program import TESTED_VERSIONS

    options = apt_options(suites, work)
    newest = re.search(r"haproxy \| +((\d+)\.(\d+)\S*)", run("apt-cache", *options, "madison", "haproxy"))
    if newest is None or (int(newest[2]), int(newest[3])) not in TESTED_VERSIONS:
        raise NotInstalled(f"{suites[0]} has no HAProxy of a tested version")
    # The second package keeps apt from choosing systemd.
    wanted = f"haproxy={newest[1]}", "systemd-standalone-sysusers"
    run(*APT, *options, "install", "--download-only", "-y", "--no-install-recommends", *wanted)
    return [each for each in work.glob("archives/*.deb") if each.name.startswith(("haproxy", "lib", "zlib"))]


def _unpack(packages: Sequence[Path], work: Path) -> Path:
    """Returns a folder whose bin/haproxy has run."""
    for package in packages:
        run("dpkg-deb", "--extract", package, work / "files")
    made = work / "made"
    (made / "bin").mkdir(parents=True)
    next(work.glob("files/usr/lib/*-linux-*")).rename(made / "lib")
    (work / "files/usr/sbin/haproxy").rename(made / "lib/haproxy")
    (made / "lib/loader").symlink_to(next(made.glob("lib/ld-*")).name)
    (made / "bin/haproxy").write_text(_LAUNCHER)
    (made / "bin/haproxy").chmod(0o755)
    run(made / "bin/haproxy", "-v")
    return made
