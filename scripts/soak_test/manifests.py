"""The other projects' manifests that `./scripts/soak` installs. The developer supplies them in a folder."""

import re
from pathlib import Path

from scripts.installer.programs import EXTERNAL_TOOLS, PINNED, ROOT
from scripts.soak_test.journal import command

CHART = "cert-manager"
_FLUX_CONTROLLERS = ("source-controller", "kustomize-controller", "helm-controller")
# The Git repository's folder for each file that goes there unchanged.
_PLACES = {
    "argo-cd.yaml": "argo-cd",
    "cloudnative-pg.yaml": "cloudnative-pg",
    "prometheus-operator.yaml": "prometheus-operator",
    "keda.yaml": "keda",
    "csi-provisioner.yaml": "csi",
    "csi-attacher.yaml": "csi",
}
_GO_MODULES = (
    Path(__file__).with_name("programs"),
    ROOT / "scripts/official/csi_programs",
    ROOT / "scripts/official/csi_provisioner",
    EXTERNAL_TOOLS / "cert_manager",
)


def _release(project: str) -> str:
    """Returns the name of a project on GitHub, with the version from which its program is built."""
    pins = "\n".join((module / "go.mod").read_text() for module in _GO_MODULES)
    version = re.findall(rf"github\.com/{project}(?:/v\d+)? (v\S+)", pins)[0]
    return f"{project} {version}"


def _origins() -> dict[str, str]:
    """Returns where the developer gets each entry of the folder."""
    rbac = "deploy/kubernetes/rbac.yaml"
    return {
        "argo-cd.yaml": f"manifests/core-install.yaml of argoproj/argo-cd v{PINNED['argocd'].partition('==')[2]}",
        "cloudnative-pg.yaml": f"cnpg-VERSION.yaml, released with {_release('cloudnative-pg/cloudnative-pg')}",
        "prometheus-operator.yaml": f"bundle.yaml of {_release('prometheus-operator/prometheus-operator')}",
        "keda.yaml": f"keda-VERSION.yaml, released with {_release('kedacore/keda')}",
        "csi-provisioner.yaml": f"{rbac} of {_release('kubernetes-csi/external-provisioner')}",
        "csi-attacher.yaml": f"{rbac} of {_release('kubernetes-csi/external-attacher')}",
        **{f"{name}.crds.yaml": f"released with {_release(f'fluxcd/{name}')}" for name in _FLUX_CONTROLLERS},
        CHART: f"the chart of {_release('cert-manager/cert-manager')}, from `helm pull --untar`",
    }


def why_incomplete(folder: Path | None) -> str:
    """Returns a line for each entry that the folder lacks, which says where to get it."""
    missing = {
        name: origin for name, origin in _origins().items() if not (folder and (folder / name).exists())
    }
    return "\n".join(f"  {name:<32}{origin}" for name, origin in missing.items())


def repository_files(folder: Path) -> dict[str, str]:
    """Returns the text of each manifest, by its path in the Git repository. The chart is not among them."""
    files = {f"{place}/{name}": (folder / name).read_text() for name, place in _PLACES.items()}
    return {**files, "flux-system/flux.yaml": _flux(folder)}


def _flux(folder: Path) -> str:
    """Returns the manifest of `flux install`, adjusted to the newer controllers that are built."""
    exported = command("flux", "install", "--export", f"--components={','.join(_FLUX_CONTROLLERS)}")
    # The source-controller's readiness probe has moved.
    exported = re.sub(r"path: /\n( +)port: http\n", r"path: /readyz\n\1port: healthz\n", exported)
    documents = [
        each for each in exported.split("\n---\n") if "\nkind: CustomResourceDefinition\n" not in each
    ]
    documents += [(folder / f"{name}.crds.yaml").read_text() for name in _FLUX_CONTROLLERS]
    return "\n---\n".join(documents)
