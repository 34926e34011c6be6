"""The step of `./scripts/install` that takes the manifests of `./scripts/soak` from their projects' Go modules.

It writes one file for each project into the cache, like the file that the project publishes with a release.
"""

import json
import os
import re
import shutil
import tempfile
from pathlib import Path

from scripts.installer.go_builds import SOAK_MODULE
from scripts.installer.steps import make_once, provide, provide_pinned, run
from scripts.programs import PINNED, ROOT, TOOLS

FOLDER = TOOLS / "soak-manifests"
# The release of Flux whose roles, NetworkPolicies and patches surround the controllers.
_FLUX_VERSION = "v2.9.5"
_FLUX_CONTROLLERS = ("source-controller", "kustomize-controller", "helm-controller")
_PINS = (
    SOAK_MODULE / "go.mod",
    ROOT / "scripts/official/csi_programs/go.mod",
    ROOT / "scripts/official/csi_provisioner/go.mod",
)


def _pinned_version(project: str) -> str:
    pins = "\n".join(path.read_text() for path in _PINS)
    return re.findall(rf"github\.com/{project} (v\S+)", pins)[0]


def _source(project: str, version: str = "") -> Path:
    """Returns the folder of a module on GitHub, by default in the version from which its program is built."""
    module = f"github.com/{project}@{version or _pinned_version(project)}"
    printed = run(
        "go", "mod", "download", "-json", module, cwd=TOOLS, env={**os.environ, "GOTOOLCHAIN": "auto"}
    )
    return Path(json.loads(printed[printed.index("{") :])["Dir"])


def _flux(work: Path) -> None:
    """Renders Flux with three controllers. Its own kustomization would download their manifests."""
    run("cp", "-R", "--no-preserve=mode", _source("fluxcd/flux2/v2", _FLUX_VERSION) / "manifests", work)
    for name in _FLUX_CONTROLLERS:
        base = work / "manifests/bases" / name
        config = _source(f"fluxcd/{name}") / "config"
        run("cp", "-R", "--no-preserve=mode", config / "crd", config / "manager", base)
        _replace(base / "kustomization.yaml", r"https://\S+\.crds\.yaml", "crd")
        _replace(base / "kustomization.yaml", r"https://\S+\.deployment\.yaml", "manager")
        # There is no notification-controller to receive events.
        _replace(base / "patch.yaml", r"--events-addr=\S+", "--events-addr=")
    top = work / "manifests/install"
    _replace(top / "kustomization.yaml", rf" +- \.\./bases/(?!{'|'.join(_FLUX_CONTROLLERS)}).*\n", "")
    run("kubectl", "kustomize", top, "--output", FOLDER / "flux.yaml")


def _replace(path: Path, pattern: str, text: str) -> None:
    path.write_text(re.sub(pattern, text, path.read_text()))


def _collect() -> None:
    provide("go")
    provide_pinned("kubectl")
    FOLDER.mkdir(exist_ok=True)
    argo = _source("argoproj/argo-cd/v3", "v" + PINNED["argocd"].partition("==")[2])
    postgres = "cloudnative-pg/cloudnative-pg"
    files = {
        "argo-cd": argo / "manifests/core-install.yaml",
        "cloudnative-pg": _source(postgres) / f"releases/cnpg-{_pinned_version(postgres)[1:]}.yaml",
        "prometheus-operator": _source("prometheus-operator/prometheus-operator") / "bundle.yaml",
        "csi-provisioner": _source("kubernetes-csi/external-provisioner/v6") / "deploy/kubernetes/rbac.yaml",
        "csi-attacher": _source("kubernetes-csi/external-attacher/v4") / "deploy/kubernetes/rbac.yaml",
    }
    for name, path in files.items():
        shutil.copyfile(path, FOLDER / f"{name}.yaml")
    keda = _source("kedacore/keda/v2") / "config/default"
    run("kubectl", "kustomize", keda, "--output", FOLDER / "keda.yaml")
    with tempfile.TemporaryDirectory() as work:
        _flux(Path(work))


def install() -> None:
    """Collects the manifests, unless the cache has them in the same versions."""
    make_once(FOLDER.name, [Path(__file__), *_PINS, ROOT / "scripts/programs.py"], _collect)
