"""Makes the images of `./scripts/soak` from the programs of `./scripts/install`.

An image has its program at the official image's path, and the tags that the manifests name, so that the
third-party manifests need no changes.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from scripts.installer.programs import TOOLS
from scripts.official.cluster import REGISTRY
from tests.images import ARCHITECTURE, PATH, Link, Registry, busybox, layer, programs, with_libraries

# The registry's folder, which lasts from one run to the next.
STORAGE = TOOLS / "soak-registry"
_BUILT = TOOLS / "soak-stack"


class Image(NamedTuple):
    """An image of two layers: busybox, and `files` in the form that `tests.images.layer` takes."""

    repository: str
    files: Mapping[str, Path | str | tuple[int, int]]
    config: Mapping[str, str | Sequence[str]]


def _of_program(repository: str, program: Path, folder: str = "") -> Image:
    path = f"{folder}/{program.name}"
    return Image(repository, {path: program}, {"Entrypoint": [path], "User": "65534:65534"})


def _argo_cd() -> Image:
    servers = ("repo-server", "application-controller", "applicationset-controller")
    files = {
        **programs("git"),
        **with_libraries("/usr/lib/git-core/git-remote-http"),
        **{f"/usr/local/bin/argocd-{name}": Link("argocd") for name in servers},
        "/usr/local/bin/argocd": TOOLS / "conda/argocd/bin/argocd",
        "/etc/passwd": "argocd:x:999:999::/home/argocd:/bin/sh\n",
        "/home/argocd": (0o755, 999),
    }
    # The shell reaps the orphans of git, as tini does in the official image.
    init = ["sh", "-c", 'trap "exit 0" TERM; "$@" & wait $!', "init"]
    config = {"Entrypoint": init, "User": "999", "Env": [PATH, "ARGOCD_GPG_ENABLED=false"]}
    return Image("argoproj/argocd", files, config)


def postgres_home() -> Path:
    """Returns the folder of Debian's PostgreSQL, whose name is the major version."""
    return max(Path("/usr/lib/postgresql").iterdir())


def _postgres() -> Image:
    home = postgres_home()
    modules = [home / "lib" / f"{name}.so" for name in ("plpgsql", "dict_snowball", "libpqwalreceiver")]
    data = [*Path("/usr/share/postgresql", home.name).rglob("*"), *Path("/usr/share/zoneinfo").rglob("UTC")]
    files = {
        **with_libraries(*home.glob("bin/*"), *modules),
        **{str(path): path for path in data if path.is_file()},
        "/etc/passwd": "postgres:x:26:26::/var/lib/postgresql:/bin/sh\n",
    }
    return Image("cloudnative-pg/postgresql", files, {"User": "26", "Env": [f"{PATH}:{home}/bin"]})


def catalog() -> Iterator[Image]:
    """Yields all images."""
    yield Image("soak/tools", {}, {"Cmd": ["sh"]})
    yield Image("docker/library/redis", programs("redis-server"), {"Entrypoint": ["redis-server"]})
    yield _argo_cd()
    yield _postgres()
    manager = f"/operator/manager_{ARCHITECTURE}"
    files = {manager: _BUILT / "cloudnative-pg", "/manager": Link(manager)}
    yield Image("cloudnative-pg/cloudnative-pg", files, {"User": "65532:65532"})
    for name in ("source-controller", "kustomize-controller", "helm-controller"):
        yield _of_program(f"fluxcd/{name}", _BUILT / name)
    for name in ("controller", "webhook", "cainjector"):
        yield _of_program(f"jetstack/cert-manager-{name}", TOOLS / "cert-manager" / name)
    for name in ("csi-provisioner", "csi-attacher"):
        yield _of_program(f"sig-storage/{name}", TOOLS / "csi-sidecars" / name)
    for name in ("prometheus-operator", "prometheus-config-reloader"):
        yield _of_program(f"prometheus-operator/{name}", _BUILT / name, "/bin")
    yield _of_program("prometheus/prometheus", TOOLS / "conda/prometheus/bin/prometheus", "/bin")
    yield _of_program("kedacore/keda", _BUILT / "keda")
    yield _of_program("kedacore/keda-metrics-apiserver", _BUILT / "keda-adapter")
    yield _of_program("kedacore/keda-admission-webhooks", _BUILT / "keda-admission-webhooks")


def push(image: Image, manifests: str) -> None:
    """Pushes an image with the tag `soak` and with its tags in `manifests`, unless the registry has it."""
    tags = sorted({"soak", *re.findall(rf"{image.repository}:([\w.-]+)", manifests)})
    times = [each.stat().st_mtime for each in image.files.values() if isinstance(each, Path)]
    digest = hashlib.sha256(repr((image, tags, times)).encode()).hexdigest()
    stamp = STORAGE / f"{image.repository.replace('/', '-')}.stamp"
    if stamp.exists() and stamp.read_text() == digest:
        return
    registry = Registry(REGISTRY, None)
    layers = [busybox(), layer(image.files)]
    for tag in tags:
        registry.push(f"{image.repository}:{tag}", layers, image.config)
    stamp.write_text(digest)
