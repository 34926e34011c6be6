"""The step of `./scripts/install` that collects the manifests of the programs that are built for `./scripts/soak`.

It writes one file for each project into the cache, like the file that the project publishes with a release.
"""

import json
import os
import re
import shutil
from pathlib import Path

from scripts.installer.go_builds import SOAK_MODULE
from scripts.installer.programs import ROOT, TOOLS
from scripts.installer.steps import make_once, provide, provide_pinned, run

FOLDER = TOOLS / "soak-manifests"
_FLUX_CONTROLLERS = ("source-controller", "kustomize-controller", "helm-controller")
_PINS = (
    SOAK_MODULE / "go.mod",
    ROOT / "scripts/official/csi_programs/go.mod",
    ROOT / "scripts/official/csi_provisioner/go.mod",
)


def _pinned_version(project: str) -> str:
    pins = "\n".join(path.read_text() for path in _PINS)
    return re.findall(rf"github\.com/{project} (v\S+)", pins)[0]


def _source(project: str) -> Path:
    """Returns the folder of a module on GitHub, in the version from which its program is built."""
    module = f"github.com/{project}@{_pinned_version(project)}"
    printed = run(
        "go", "mod", "download", "-json", module, cwd=TOOLS, env={**os.environ, "GOTOOLCHAIN": "auto"}
    )
    return Path(json.loads(printed[printed.index("{") :])["Dir"])


def _flux() -> str:
    """Returns the manifest of `flux install`, adjusted to the newer controllers that are built."""
    exported = run("flux", "install", "--export", f"--components={','.join(_FLUX_CONTROLLERS)}")
    # The source-controller's readiness probe has moved.
    exported = re.sub(r"path: /\n( +)port: http\n", r"path: /readyz\n\1port: healthz\n", exported)
    documents = [
        each for each in exported.split("\n---\n") if "\nkind: CustomResourceDefinition\n" not in each
    ]
    for name in _FLUX_CONTROLLERS:
        documents.append(run("kubectl", "kustomize", _source(f"fluxcd/{name}") / "config/crd"))
    return "\n---\n".join(documents)


def _collect() -> None:
    provide("go")
    provide_pinned("kubectl")
    provide_pinned("flux")
    FOLDER.mkdir(exist_ok=True)
    postgres = "cloudnative-pg/cloudnative-pg"
    files = {
        "cloudnative-pg": _source(postgres) / f"releases/cnpg-{_pinned_version(postgres)[1:]}.yaml",
        "prometheus-operator": _source("prometheus-operator/prometheus-operator") / "bundle.yaml",
        "csi-provisioner": _source("kubernetes-csi/external-provisioner/v6") / "deploy/kubernetes/rbac.yaml",
        "csi-attacher": _source("kubernetes-csi/external-attacher/v4") / "deploy/kubernetes/rbac.yaml",
    }
    for name, path in files.items():
        shutil.copyfile(path, FOLDER / f"{name}.yaml")
    keda = _source("kedacore/keda/v2") / "config/default"
    run("kubectl", "kustomize", keda, "--output", FOLDER / "keda.yaml")
    (FOLDER / "flux.yaml").write_text(_flux())


def install() -> None:
    """Collects the manifests, unless the cache has them in the same versions."""
    make_once(FOLDER.name, [Path(__file__), *_PINS, ROOT / "scripts/installer/programs.py"], _collect)
