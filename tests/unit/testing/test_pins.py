"""The Go module from which Kubernetes is built follows the version that Orchestra reports."""

from orchestra.base.versions import KUBERNETES_VERSION
from scripts.installer.go_builds import pinned_kubernetes
from scripts.official.pins import go_mod


def test_the_pinned_release_is_the_reported_one():
    assert pinned_kubernetes() == KUBERNETES_VERSION, "run ./scripts/pin-kubernetes"


def test_a_new_release_replaces_its_staging_modules_and_keeps_our_tools():
    modules = "outside\nk8s.io/api v0.0.0\na v1.0.0\nb v0.0.0-20260101000000-0123456789ab\n"
    ours = "module conformance\n\ngo 1.26.0\n\nrequire (\n\told v1\n)\n\ntool (\n\texample.com/t\n)\n"
    assert go_mod("1.40.1", "1.30.0", modules, ours).split("\n\n") == [
        "module conformance",
        "go 1.30.0",
        "require k8s.io/kubernetes v1.40.1",
        "replace (\n\tk8s.io/api => k8s.io/api v0.40.1\n)",
        "tool (\n\texample.com/t\n)\n",
    ]
