"""Writes the `go.mod` from which Kubernetes' programs and its suite are built.

Kubernetes' own `go.mod` takes modules such as k8s.io/api from its folder `staging`, which the published module
lacks. So each of them is replaced by its release with the same number: v0.37.2 for Kubernetes 1.37.2.
"""

import os
import re
import sys
import tempfile
from pathlib import Path

from orchestra.base.versions import KUBERNETES_VERSION
from scripts.installer.programs import KUBERNETES_MODULE, search_path
from scripts.installer.steps import NotInstalled, run


def go_mod(version: str, language: str, modules: str, ours: str) -> str:
    """Returns a `go.mod` with the tools of our present one. `modules` is Go's list of the release's dependencies."""
    (tools,) = re.findall(r"^tool \(.*?\)", ours, re.MULTILINE | re.DOTALL)
    staging_version = f"v0.{version.partition('.')[2]}"
    replacements = "".join(
        f"\t{name} => {name} {staging_version}\n"
        for name in re.findall(r"^(\S+) v0\.0\.0$", modules, re.MULTILINE)
    )
    parts = (
        "module conformance",
        f"go {language}",
        f"require k8s.io/kubernetes v{version}",
        f"replace (\n{replacements})",
    )
    return "\n\n".join((*parts, tools)) + "\n"


def main() -> None:
    """Rewrites `go.mod` and `go.sum`."""
    os.environ["PATH"] = search_path()
    file = KUBERNETES_MODULE / "go.mod"
    module = f"k8s.io/kubernetes@v{KUBERNETES_VERSION}"
    try:
        with tempfile.TemporaryDirectory() as outside:
            language = run("go", "list", "-m", "-f={{.GoVersion}}", module, cwd=outside).splitlines()[-1]
            Path(outside, "go.mod").write_text(
                f"module outside\ngo {language}\nrequire k8s.io/kubernetes v{KUBERNETES_VERSION}\n"
            )
            # `-e` lists the staging modules too, whose version v0.0.0 does not exist.
            modules = run("go", "list", "-mod=mod", "-e", "-m", "all", cwd=outside)
        file.write_text(go_mod(KUBERNETES_VERSION, language, modules, file.read_text()))
        run("go", "mod", "tidy", cwd=KUBERNETES_MODULE)
    except NotInstalled as error:
        sys.exit(f"pin-kubernetes: {error}")


if __name__ == "__main__":
    main()
