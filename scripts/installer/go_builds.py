"""The steps of `./scripts/install` that build programs from unmodified Go modules.

A module's `go.mod` pins the versions. `STEPS` has the tools that are more than one program of `GO_PROGRAMS`.
"""

import os
import re
import shutil
import tempfile
from pathlib import Path

from scripts.installer.programs import (
    CURRENT_KUBECTL,
    EXTERNAL_TOOLS,
    GO_PROGRAMS,
    KUBERNETES,
    KUBERNETES_MODULE,
    ROOT,
    TOOLS,
)
from scripts.installer.steps import APT, NotInstalled, make_once, provide, run, say

_SOAK_MODULE = ROOT / "scripts/soak_test/programs"
_UNOPTIMIZED = "-N -l -dwarf=false"
_KUBERNETES_PINS = KUBERNETES_MODULE / "go.mod"
_GATEWAY_SUITE = ROOT / "scripts/official/gateway_suite"


def _go(module: Path, verb: str, *words: object, with_c: bool = False) -> str:
    environment = {**os.environ, "CGO_ENABLED": "1" if with_c else "0", "GOGC": "400"}
    # Go itself takes this line only as a minimum. It fetches the version as a module if the machine lacks it.
    if toolchain := re.search(r"^toolchain (\S+)", (module / "go.mod").read_text(), re.MULTILINE):
        environment["GOTOOLCHAIN"] = toolchain[1]
    return run("nice", "go", verb, "-buildvcs=false", *words, cwd=module, env=environment)


def program(name: str) -> None:
    """Builds one program of `GO_PROGRAMS`."""
    module, package = GO_PROGRAMS[name]

    def build() -> None:
        provide("go")
        say(f"building {name} (once)")
        # Test tools are never debugged or timed, so they get the fastest build. A benchmark's program is
        # optimized.
        compiler = "-dwarf=false" if module.is_relative_to(ROOT / "scripts/benchmarks") else _UNOPTIMIZED
        _go(
            module,
            "build",
            f"-gcflags=all={compiler}",
            "-ldflags=-s -w",
            "-o",
            TOOLS / f"{name}.new",
            package,
        )
        (TOOLS / f"{name}.new").replace(TOOLS / name)

    make_once(name, [*module.glob("go.*"), *module.glob("*.go"), *module.glob("*/*.go")], build)


def pinned_kubernetes() -> str:
    """Returns the release of Kubernetes whose programs and suite are built, such as "1.37.2"."""
    (version,) = re.findall(r"\bk8s\.io/kubernetes v(\S+)", _KUBERNETES_PINS.read_text())
    return version


def _kubernetes_flags() -> list[str]:
    """Returns the flags of all builds of Kubernetes' module. Its programs get their version from the linker."""
    version = pinned_kubernetes()
    major, minor, _ = version.split(".")
    variables = [
        f"-X {package}.{variable}"
        for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version")
        for variable in (f"gitVersion=v{version}", f"gitMajor={major}", f"gitMinor={minor}")
    ]
    return [f"-gcflags=all={_UNOPTIMIZED}", f"-ldflags=-s -w {' '.join(variables)}"]


def _kubernetes() -> None:
    """Builds the servers with which tests compare Orchestra."""
    servers = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet")

    def build() -> None:
        provide("go")
        say("building Kubernetes (once; it takes about eight minutes of a core, and 2 GB of disk)")
        packages = [f"k8s.io/kubernetes/cmd/{name}" for name in servers]
        _go(KUBERNETES_MODULE, "build", *_kubernetes_flags(), "-o", f"{KUBERNETES}/", *packages)

    make_once(KUBERNETES.name, [_KUBERNETES_PINS], build)


def _current_kubectl() -> None:
    def build() -> None:
        provide("go")
        say("building kubectl (once)")
        package = "k8s.io/kubernetes/cmd/kubectl"
        _go(KUBERNETES_MODULE, "build", *_kubernetes_flags(), "-o", f"{CURRENT_KUBECTL}/", package)

    make_once(CURRENT_KUBECTL.name, [_KUBERNETES_PINS], build)


def _current_elector() -> None:
    """Builds the program `elector` once more, with the client-go of Kubernetes' module."""
    source = EXTERNAL_TOOLS / "controllers/elector/main.go"
    target = TOOLS / "current-elector"

    def build() -> None:
        provide("go")
        say(f"building {target.name} (once)")
        _go(KUBERNETES_MODULE, "build", *_kubernetes_flags(), "-o", target, source)

    make_once(target.name, [_KUBERNETES_PINS, source], build)


def _conformance_suite() -> None:
    """Builds Kubernetes' own suite, the program that runs it, and the programs of its images."""
    folder = TOOLS / "conformance-suite"
    programs = {
        "ginkgo": "github.com/onsi/ginkgo/v2/ginkgo",
        "agnhost": "k8s.io/kubernetes/test/images/agnhost",
        "nonewprivs": "k8s.io/kubernetes/test/images/nonewprivs",
        "resource-consumer": "k8s.io/kubernetes/test/images/resource-consumer",
        "consume-cpu": "k8s.io/kubernetes/test/images/resource-consumer/consume-cpu",
        "sample-apiserver": "k8s.io/sample-apiserver",
        "etcd": "go.etcd.io/etcd/server/v3",
    }

    def build() -> None:
        provide("go")
        say("building the conformance suite (once; it takes about ten minutes of a core, and 3 GB of disk)")
        folder.mkdir(exist_ok=True)
        _go(KUBERNETES_MODULE, "test", "-c", "-vet=off", *_kubernetes_flags(), "-o", folder / "e2e.test", ".")
        for name, package in programs.items():
            _go(KUBERNETES_MODULE, "build", *_kubernetes_flags(), "-o", folder / name, package)

    make_once(folder.name, KUBERNETES_MODULE.iterdir(), build)


def _gateway_suite() -> None:
    """Builds the Gateway API's own suite, and the echo server of its images."""
    folder = TOOLS / "gateway-suite"
    flags = (f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w")

    def build() -> None:
        provide("go")
        say("building the Gateway API's suite (once; it takes about three minutes of a core)")
        _go(_GATEWAY_SUITE, "test", "-c", "-vet=off", *flags, "-o", folder / "gateway.test", ".")
        _go(_GATEWAY_SUITE, "build", *flags, "-o", f"{folder}/", "tool")

    make_once(folder.name, _GATEWAY_SUITE.iterdir(), build)


def _csi_sidecars() -> None:
    """Builds the sidecars of CSI drivers and the snapshot controller.

    It also builds Kubernetes' sample device plugin, which one spec of `./scripts/conformance --dra` runs.
    """
    module = ROOT / "scripts/official/csi_programs"
    folder = TOOLS / "csi-sidecars"
    provisioner = module.with_name("csi_provisioner")

    def build() -> None:
        provide("go")
        say(
            "building the CSI sidecars (once; after the conformance suite, it takes about five minutes of a core)"
        )
        flags = (f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w", "-o", f"{folder}/")
        _go(module, "build", *flags, "tool")
        _go(provisioner, "build", *flags, "tool")
        _go(KUBERNETES_MODULE, "build", *flags, "k8s.io/kubernetes/test/images/sample-device-plugin")

    make_once(folder.name, [*module.iterdir(), *provisioner.iterdir()], build)


def _cert_manager() -> None:
    """Builds cert-manager's three programs."""
    module = EXTERNAL_TOOLS / "cert_manager"
    folder = TOOLS / "cert-manager"

    def build() -> None:
        provide("go")
        say("building cert-manager (once; it takes about five minutes of a core)")
        shutil.rmtree(folder, ignore_errors=True)
        _go(module, "build", f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w", "-o", f"{folder}/", "tool")

    make_once(folder.name, module.iterdir(), build)


def _device_plugins() -> None:
    """Builds generic-device-plugin, and the OCI hook of NVIDIA's CDI specs, which needs a C compiler."""
    module = EXTERNAL_TOOLS / "devices"
    folder = TOOLS / "device-plugins"
    flags = (f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w", "-o", f"{folder}/")

    def build() -> None:
        provide("go")
        say("building a device plugin and NVIDIA's hook (once; it takes about two minutes of a core)")
        _go(module, "build", *flags, "github.com/squat/generic-device-plugin")
        _go(
            module,
            "build",
            *flags,
            "github.com/NVIDIA/nvidia-container-toolkit/cmd/nvidia-cdi-hook",
            with_c=True,
        )

    make_once(folder.name, module.iterdir(), build)


def _monitoring() -> None:
    """Builds the programs of the monitoring charts, and unpacks Debian's Alertmanager and node-exporter."""
    modules = [ROOT / "scripts/official/monitoring" / name for name in ("programs", "metrics_server")]
    folder = TOOLS / "monitoring"
    flags = (f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w")

    def build() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled("Alertmanager and node-exporter are Debian's, and apt-get is missing")
        provide("go")
        say("building Prometheus, its operator and two exporters (once; over ten minutes of a core)")
        for module in modules:
            _go(module, "build", *flags, "-o", f"{folder}/", "tool")
        if os.geteuid() == 0:
            run(*APT, "update")
        with tempfile.TemporaryDirectory(dir=TOOLS) as work:
            run(*APT, "download", "prometheus-alertmanager", "prometheus-node-exporter", cwd=work)
            for package in Path(work).iterdir():
                run("dpkg-deb", "--extract", package, folder / "debian")

    make_once(folder.name, [path for module in modules for path in module.iterdir()], build)


def _soak_stack() -> None:
    """Builds Flux's controllers, CloudNativePG, the Prometheus operator and KEDA."""
    folder = TOOLS / "soak-stack"
    flags = (f"-gcflags=all={_UNOPTIMIZED}", "-ldflags=-s -w")
    packages = {
        "source-controller": "fluxcd/source-controller",
        "kustomize-controller": "fluxcd/kustomize-controller",
        "helm-controller": "fluxcd/helm-controller",
        "cloudnative-pg": "cloudnative-pg/cloudnative-pg/cmd/manager",
        "prometheus-operator": "prometheus-operator/prometheus-operator/cmd/operator",
        "prometheus-config-reloader": "prometheus-operator/prometheus-operator/cmd/prometheus-config-reloader",
        "keda": "kedacore/keda/v2/cmd/operator",
        "keda-adapter": "kedacore/keda/v2/cmd/adapter",
        "keda-admission-webhooks": "kedacore/keda/v2/cmd/webhooks",
    }

    def build() -> None:
        provide("go")
        say(
            "building Flux, CloudNativePG, the Prometheus operator and KEDA (once; over 15 minutes of a core)"
        )
        for name, package in packages.items():
            _go(_SOAK_MODULE, "build", *flags, "-o", folder / name, f"github.com/{package}")

    make_once(folder.name, _SOAK_MODULE.iterdir(), build)


STEPS = {
    "monitoring": _monitoring,
    "kubernetes": _kubernetes,
    "current-kubectl": _current_kubectl,
    "current-elector": _current_elector,
    "conformance-suite": _conformance_suite,
    "csi-sidecars": _csi_sidecars,
    "gateway-suite": _gateway_suite,
    "cert-manager": _cert_manager,
    "device-plugins": _device_plugins,
    "soak-stack": _soak_stack,
}
