"""Flags and commands of kubectl that Orchestra lacks, with what to use instead, for error messages."""

from collections.abc import Mapping
from typing import Final

FLAGS: Final[Mapping[str, str]] = {
    "kubeconfig": "name the file in ORCHESTRA_CONFIG",
    "kustomize": "let kustomize write the manifests: kustomize build DIR | orchestra apply -f -",
    "record": "use orchestra annotate with kubernetes.io/change-cause=TEXT",
    "version": "use orchestra version",
}
VERBS: Final[Mapping[str, str]] = {
    "kustomize": "let kustomize write the manifests: kustomize build DIR | orchestra apply -f -",
    "plugin": "Orchestra has no plugins",
    # The masters are Orchestra's control plane servers.
    "proxy": "programs talk to the masters over gRPC: see orchestra.client",
}
