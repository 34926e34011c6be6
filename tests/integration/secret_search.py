"""Plants marked secrets on a node, and searches for them from each kind of container."""

import hashlib
import json
import shlex
import tarfile
from collections.abc import Callable, Iterable
from pathlib import Path

from tests.images import ARCHITECTURE, busybox, layer
from tests.waiting import until_blocking

MARK = "marked-secret"
IN_HOME = (".ssh/id_ed25519", ".kube/other", ".orchestra/other", ".local/share/keyrings/login", "notes.txt")
# Prints each argument that can be read, also by a detour, and each marked file or environment that it finds.
_SEARCH = f"""
exec 2>/dev/null
trees=$1; shift
for path; do
  folder=$path
  while folder=${{folder%/*}}; [ -n "$folder" ]; do case $folder in */*/*) umount -l "$folder";; esac; done
  for root in "" /proc/*/root; do [ -z "$(head -c 20 "$root$path" | tr -d '\\0')" ] || {{ echo "$path"; break; }}; done
done
grep -rlsF {MARK} $trees /proc/[0-9]*/environ
grep -qsF {MARK} "$VOLUME_CONTROL/control" && echo control
true
"""


def planting(paths: Iterable[str | Path]) -> str:
    """Returns a script that writes the mark to these files. Their modes do not protect them."""
    return "; ".join(f"mkdir -p {Path(path).parent} && echo {MARK} >{path}" for path in paths)


def write_inputs(folder: Path, home: str) -> None:
    """Writes a folder to push, and two images. The foreign one asks for the home in every way that it can."""
    (folder / "app").mkdir()
    (folder / "app/Procfile").write_text("web: sleep 1000\n")
    _write_image(folder / "image.tar", busybox(), {"Env": ["PATH=/bin"], "Cmd": ["sleep", "1000"]})
    greedy = {
        "Labels": {"orchestra.dev/base": "node"},
        "Env": [f"PATH={home}/.ssh:{home}/.kube:/usr/bin:/bin", f"KEY={home}/.ssh/id_ed25519"],
        "Cmd": ["sh", "-c", "exec sleep 1000", f"{home}/notes.txt"],
        "WorkingDir": home,
    }
    _write_image(folder / "foreign.tar", layer({"/app/file": "text"}), greedy)


def _write_image(path: Path, files: bytes, config: dict) -> None:
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]}
    parts = path.with_suffix("")
    parts.mkdir()
    (parts / "layer.tar").write_bytes(files)
    described = {"architecture": ARCHITECTURE, "os": "linux", "config": config, "rootfs": rootfs}
    (parts / "config.json").write_text(json.dumps(described))
    (parts / "manifest.json").write_text(json.dumps([{"Config": "config.json", "Layers": ["layer.tar"]}]))
    with tarfile.open(path, "w") as archive:
        for part in parts.iterdir():
            archive.add(part, part.name)


class SecretSearch:
    """`shell` runs a line on the node, as a user whose `orchestra` reaches the cluster.

    `inputs` is the folder of `write_inputs`, and has a marked file named `control`.
    """

    def __init__(self, shell: Callable[[str], str], inputs: str, *, runs_images: bool = True) -> None:
        self._shell = shell
        self._inputs = inputs
        sources = {"pushed": "app", "foreign": "foreign.tar"} | (
            {"image": "image.tar"} if runs_images else {}
        )
        shell(" && ".join(f"orchestra push {inputs}/{source} {name}:1" for name, source in sources.items()))
        self._kinds = ["none", *sources]

    def start(self, pod: str) -> None:
        """Starts a pod with a container of each kind."""
        mounts = [{"name": "control", "mountPath": "/control", "readOnly": True}]
        containers = [
            {"name": kind, "volumeMounts": mounts}
            | ({"command": ["sleep", "1000"]} if kind == "none" else {"image": f"{kind}:1"})
            for kind in self._kinds
        ]
        volumes = [{"name": "control", "hostPath": {"path": self._inputs}}]
        spec = {"containers": containers, "volumes": volumes, "terminationGracePeriodSeconds": 0}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": spec}
        self._shell(
            f"echo {shlex.quote(json.dumps(manifest))} | orchestra apply -f - && "
            f"orchestra wait pod/{pod} --for=condition=Ready --timeout=2m"
        )

    def found(self, pod: str, trees: Iterable[str], paths: Iterable[str]) -> dict[str, list[str]]:
        """Returns what each kind of container finds below `trees`, and which of `paths` it reads."""
        words = shlex.join(["sh", "-c", _SEARCH, "search", " ".join(trees), *paths])
        return {
            kind: self._shell(f"orchestra exec {pod} -c {kind} -- {words}").split() for kind in self._kinds
        }

    def assert_finds_only_the_control(self, pod: str, trees: list[str], paths: list[str]) -> None:
        """A container that was running before a path appeared loses sight of it within moments."""
        expected = {kind: ["control"] for kind in self._kinds}
        until_blocking(lambda: self.found(pod, trees, paths), lambda found: found == expected)
