"""Makes the images that the monitoring charts name, from the programs of `./scripts/install monitoring`.

Each image is pushed under the tag that the charts ask for, whichever release its program is. So the charts
need no values for images.
"""

import hashlib
import re
import shutil
import subprocess
import tempfile
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from scripts.installer.programs import TOOLS
from scripts.official.images import Maker

PROGRAMS = TOOLS / "monitoring"
# The registry's folder, which lasts from one run to the next.
STORAGE = TOOLS / "monitoring-registry"
# The image of the report's own workloads: busybox and dig.
TOOLS_IMAGE = "monitoring/tools:1"


class _Program(NamedTuple):
    # The file below PROGRAMS, and the path at which the official image has it.
    source: str
    path: str


# By the repository of the official image.
_PROGRAMS = {
    "prometheus-operator/prometheus-operator": _Program("operator", "/bin/operator"),
    "prometheus-operator/prometheus-config-reloader": _Program(
        "prometheus-config-reloader", "/bin/prometheus-config-reloader"
    ),
    "prometheus/prometheus": _Program("prometheus", "/bin/prometheus"),
    "kube-state-metrics/kube-state-metrics": _Program("kube-state-metrics", "/kube-state-metrics"),
    "metrics-server/metrics-server": _Program("metrics-server", "/metrics-server"),
    "prometheus/alertmanager": _Program("debian/usr/bin/prometheus-alertmanager", "/bin/alertmanager"),
    "prometheus/node-exporter": _Program("debian/usr/bin/prometheus-node-exporter", "/bin/node_exporter"),
}


def names_in(manifests: str) -> set[str]:
    """Returns REPOSITORY:TAG of each image in rendered charts for which there is a program."""
    repositories = "|".join(map(re.escape, _PROGRAMS))
    return set(re.findall(rf"(?:{repositories}):[\w.-]+", manifests))


def provide(names: Collection[str], registry: str) -> None:
    """Pushes the images to the registry that serves STORAGE, unless it has them from the same sources."""
    stamp = STORAGE / "stamp"
    sources = (Path(__file__).read_text(), PROGRAMS.with_suffix(".stamp").read_text(), *sorted(names))
    digest = hashlib.sha256("\n".join(sources).encode()).hexdigest()
    if stamp.exists() and stamp.read_text() == digest:
        return
    with tempfile.TemporaryDirectory() as folder:
        maker = Maker(Path(folder), registry)
        _base(maker)
        for number, (repository, program) in enumerate(_PROGRAMS.items()):
            maker.copy(PROGRAMS / program.source, program.path)
            if repository == "prometheus/alertmanager":
                # Debian's build reads its templates from files.
                shutil.copytree(PROGRAMS / "debian/usr/share/prometheus", maker.root / "usr/share/prometheus")
            if repository == "prometheus/node-exporter":
                # Debian's build reads further metrics from this folder, and raises an alert if it is missing.
                (maker.root / "var/lib/prometheus/node-exporter").mkdir(parents=True)
            maker.layer("base", f"program-{number}", entry=program.path, user="65534")
            maker.push(f"program-{number}", *(name for name in names if name.startswith(f"{repository}:")))
    stamp.write_text(digest)


def _base(maker: Maker) -> None:
    """Makes the image `base`. dig brings the C library, which Debian's two programs need too."""
    maker.copy(shutil.which("busybox") or "busybox", "bin/busybox")
    subprocess.run([maker.root / "bin/busybox", "--install", maker.root / "bin"], check=True)
    maker.borrow("dig")
    (maker.root / "tmp").mkdir()
    (maker.root / "tmp").chmod(0o1777)
    users = "root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
    maker.write({"etc/passwd": users, "etc/group": "root:x:0:\nnobody:x:65534:\n"})
    maker.layer("empty", "base")
    maker.push("base", TOOLS_IMAGE)
