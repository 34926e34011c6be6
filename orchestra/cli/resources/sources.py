"""Recognizes what a path of -f is, apart from plain manifests: a kustomization, a Helm chart or an example.

Before a command with -f runs, `gather_sources` moves everything that the command is to read into the value of
-f, so that verbs need to know only that flag. A kustomization stands there as KUSTOMIZATION_PREFIX and its
folder.
"""

import os
import re
import shlex
from pathlib import Path
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.session import Session

KUSTOMIZATION_PREFIX: Final = "kustomization:"
_KUSTOMIZATION_FILES: Final = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_CHART_FILE: Final = "Chart.yaml"
_KUSTOMIZATION_BYTES_MAX: Final = 16 << 20


def gather_sources(session: Session, *, takes_files: bool) -> None:
    """Completes the value of -f from -k, from the examples, and with `takes_files` from the arguments.

    Raises: UsageError.
    """
    options = session.options
    names = list(options.filename)
    if takes_files:
        # A plain argument does not say how it is to be read, so a kustomization is built without -k.
        names += [
            KUSTOMIZATION_PREFIX + name if has_kustomization(name) else name for name in session.arguments
        ]
        session.arguments = []
    elif not names and session.arguments and _is_manifest_file(session.arguments[0]):
        raise UsageError(f"to name objects by a file, use -f {shlex.quote(session.arguments[0])}")
    if "kustomize" in session.given_flags:
        if names:
            raise UsageError("only one of -f or -k can be specified")
        if options.recursive:
            raise UsageError("the -k flag can't be used with -f or -R")
        if not options.kustomize:
            raise UsageError("-k needs a folder with a kustomization.yaml")
        names = [KUSTOMIZATION_PREFIX + options.kustomize]
    options.filename = [with_example_fallback(session, name) for name in names]


def _is_manifest_file(name: str) -> bool:
    return name.endswith((".yaml", ".yml", ".json")) and os.path.isfile(name)


def with_example_fallback(session: Session, name: str) -> str:
    """Returns the path of a shipped example for a name such as "examples/web.yaml", and else the name."""
    if "examples" not in name:
        return name
    from orchestra.base.examples import shipped_example

    example = shipped_example(name)
    if example is None:
        return name
    session.warn(f"There is no folder `examples` here, so {name} is the example that comes with Orchestra.")
    return str(example)


def has_kustomization(folder: str) -> bool:
    """Whether a folder has a kustomization file."""
    return any(is_kustomization_file(os.path.join(folder, name)) for name in _KUSTOMIZATION_FILES)


def is_kustomization_file(name: str) -> bool:
    """Whether a file is one for kustomize. Flux has an API object of the same kind, often in such a file."""
    if os.path.basename(name) not in _KUSTOMIZATION_FILES or not os.path.isfile(name):
        return False
    from orchestra.objects.syntax.encodings import decode_file

    with open(name, "rb") as file:
        text = decode_file(file.read(_KUSTOMIZATION_BYTES_MAX), name)
    # The apiVersion is optional in a kustomization, and nested ones belong to patches.
    api_version = re.search(r"""(?m)^apiVersion:\s*["']?(\S+)""", text)
    return api_version is None or api_version[1].startswith("kustomize.config.k8s.io/")


def is_chart(name: str) -> bool:
    """Whether a path is a Helm chart: a folder with a Chart.yaml, or an archive."""
    is_archive = name.endswith((".tgz", ".tar.gz")) and os.path.isfile(name)
    return is_archive or os.path.isfile(os.path.join(name, _CHART_FILE))


def reject_templates(name: str) -> None:
    """Raises UsageError, with the right command, if a path of -f needs kustomize or Helm to be read."""
    path = Path(name)
    if has_kustomization(name) or is_kustomization_file(name):
        folder = shlex.quote(name if path.is_dir() else str(path.parent))
        raise UsageError(f"{name} is a kustomization, whose files are not read one by one: use -k {folder}")
    if path.name == _CHART_FILE and path.is_file():
        raise UsageError(f"{name} is part of a Helm chart: name its folder, {shlex.quote(str(path.parent))}")
    if is_chart(name):
        raise UsageError(
            f"{name} is a Helm chart, which only `apply` and `up` take. For anything else, run "
            "`orchestra config kubeconfig`, and then helm, as in `helm list` and `helm uninstall NAME`"
        )
