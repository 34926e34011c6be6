"""The programs of others that tests and benchmarks run: their names, their sources, and where they are found.

`./scripts/install` brings them. This file imports only the standard library, because that script does.
"""

import hashlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOLS = Path(os.environ.get("ORCHESTRA_TOOLS") or Path.home() / ".cache" / "orchestra")
EXTERNAL_TOOLS = ROOT / "tests" / "external_tools"
# The Go module that pins Kubernetes' programs and its suite. `./scripts/pin-kubernetes` writes its `go.mod`.
KUBERNETES_MODULE = ROOT / "scripts" / "official" / "suite"
# The servers and the kubectl of the release that Orchestra answers as.
KUBERNETES = TOOLS / "kubernetes"
CURRENT_KUBECTL = TOOLS / "current-kubectl"
# User-Mode Linux, on which `scripts/virtual` runs its machines.
KERNEL = TOOLS / "kernel" / "linux"
# The checkers and the libraries of the dashboard's page.
PAGE_TOOLS = ROOT / "scripts" / "dashboard" / "tools"

# The module of nginx that has the directive more_set_headers.
NGINX_HEADERS_MORE = "/usr/lib/nginx/modules/ngx_http_headers_more_filter_module.so"
# For each group of Debian's packages: the programs or files that are looked for, and the package of each.
DEBIAN = {
    "etcd": {"etcd": "etcd-server", "etcdctl": "etcd-client"},
    "network": {
        "ip": "iproute2",
        "nft": "nftables",
        "iptables": "iptables",
        "iptables-nft": "iptables",
        "iptables-legacy": "iptables",
    },
    "mesh": {
        "wireguard-go": "wireguard-go",
        "wg": "wireguard-tools",
        "wg-quick": "wireguard-tools",
        "conntrack": "conntrack",
    },
    "throughput": {"iperf3": "iperf3"},
    "failing-disk": {"nbdkit": "nbdkit", "nbdfuse": "libnbd-bin", "mke2fs": "e2fsprogs"},
    "small-machine": {
        "nbdkit": "nbdkit",
        "nbdfuse": "libnbd-bin",
        "mke2fs": "e2fsprogs",
        "docker-registry": "docker-registry",
        "busybox": "busybox-static",
    },
    "rootless": {"newuidmap": "uidmap", "slirp4netns": "slirp4netns"},
    "dns": {"dig": "bind9-dnsutils", "dnsperf": "dnsperf", "unbound": "unbound", "musl-gcc": "musl-tools"},
    "edge": {"haproxy": "haproxy", "knotd": "knot"},
    "browser": {"chromium-headless-shell": "chromium-headless-shell"},
    "backups": {"mkfs.xfs": "xfsprogs", "mkfs.btrfs": "btrfs-progs"},
    "soak-tools": {"git": "git", "gnuplot": "gnuplot-nox"},
    "java": {"java": "default-jre-headless"},
    "terminal": {"tmux": "tmux"},
    "systemd": {"systemd-analyze": "systemd"},
    "http": {"nginx": "nginx-light", "wrk": "wrk", "curl": "curl"},
    "images": {
        "docker-registry": "docker-registry",
        "skopeo": "skopeo",
        "umoci": "umoci",
        "runc": "runc",
        "busybox": "busybox-static",
    },
    "assembler": {"llvm-mc": "llvm", "llvm-objcopy": "llvm"},
    "apparmor": {"apparmor_parser": "apparmor"},
    "builders": {"buildah": "buildah", "podman": "podman"},
    "kubelet": {
        "containerd": "containerd",
        "ctr": "containerd",
        "/usr/lib/cni/ptp": "containernetworking-plugins",
    },
    "programs": {
        "redis-server": "redis-server",
        "redis-cli": "redis-server",
        "nginx": "nginx-light",
        NGINX_HEADERS_MORE: "libnginx-mod-http-headers-more-filter",
        "curl": "curl",
        "faketime": "faketime",
        "openssl": "openssl",
        "pg_ctlcluster": "postgresql",
        "cc": "gcc",
    },
    "conformance-images": {
        "gcc": "gcc",
        "curl": "curl",
        "dig": "bind9-dnsutils",
        "nc.openbsd": "netcat-openbsd",
        "openssl": "openssl",
        "stress": "stress",
        "wget": "wget",
        "conntrack": "conntrack",
    },
    "ssh": {"ssh": "openssh-client", "sshd": "openssh-server", "sudo": "sudo", "tcsh": "tcsh"},
    "systems": {
        "mmdebstrap": "mmdebstrap",
        # mmdebstrap asks it whether this machine runs programs for i386.
        "arch-test": "arch-test",
        "ip": "iproute2",
        "busybox": "busybox-static",
        "pg_ctlcluster": "postgresql",
    },
    "kernel-build": {
        "gcc": "gcc",
        "make": "make",
        "flex": "flex",
        "bison": "bison",
        "bc": "bc",
        "xz": "xz-utils",
    },
    "vm": {
        "mmdebstrap": "mmdebstrap",
        "mke2fs": "e2fsprogs",
        "ssh": "openssh-client",
        "busybox": "busybox-static",
        "ip": "iproute2",
        "nft": "nftables",
        "conntrack": "conntrack",
        "wireguard-go": "wireguard-go",
        "wg": "wireguard-tools",
        "nbdkit": "nbdkit",
        "pg_ctlcluster": "postgresql",
    },
    "vm-arm64": {
        "qemu-system-aarch64": "qemu-system-arm",
        "mmdebstrap": "mmdebstrap",
        "mke2fs": "e2fsprogs",
        "depmod": "kmod",
        "cpio": "cpio",
    },
}
# The package of each single program or file.
DEBIAN_PROGRAMS = {program: package for group in DEBIAN.values() for program, package in group.items()}
# For each program that is built from source: the folder of the Go module that pins its version, and its
# package.
GO_PROGRAMS = {
    "h2spec": (EXTERNAL_TOOLS, "github.com/summerwind/h2spec/cmd/h2spec"),
    "h2specd": (EXTERNAL_TOOLS, "github.com/summerwind/h2spec/cmd/h2specd"),
    "interop": (EXTERNAL_TOOLS, "./interop"),
    "grpcurl": (EXTERNAL_TOOLS, "github.com/fullstorydev/grpcurl/cmd/grpcurl"),
    "oci-conformance": (EXTERNAL_TOOLS, "github.com/opencontainers/distribution-spec/conformance"),
    "s3": (EXTERNAL_TOOLS, "./s3"),
    "go-verifier": (EXTERNAL_TOOLS / "go_verifier", "."),
    "elector": (EXTERNAL_TOOLS / "controllers", "./elector"),
    "greeter": (EXTERNAL_TOOLS / "controllers", "./greeter"),
    "kubelogin": (EXTERNAL_TOOLS / "kubelogin", "github.com/int128/kubelogin"),
    # Debian's is too old to suggest times of renewal.
    "pebble-2.10": (EXTERNAL_TOOLS / "pebble", "github.com/letsencrypt/pebble/v2/cmd/pebble"),
    # The program of an image of `./scripts/conformance --beyond`.
    "invalid-packets": (KUBERNETES_MODULE, "k8s.io/kubernetes/test/images/regression-issue-74839"),
    "etcd-benchmark": (ROOT / "scripts/benchmarks/etcd", "go.etcd.io/etcd/v3/tools/benchmark"),
    "etcd-3.6": (ROOT / "scripts/benchmarks/etcd", "go.etcd.io/etcd/server/v3"),
    "kube-nodes": (ROOT / "scripts/benchmarks/kube_nodes", "."),
    "rest-load": (ROOT / "scripts/benchmarks/rest_load", "."),
}
# Kubernetes, its clients, Docker Compose and Traefik, each with its package on conda-forge. Their versions
# matter, so the copies installed on the machine are not used.
PINNED = {
    # The oldest kubectl that is tested. Most tests run this one, because it needs no build.
    "kubectl": "kubernetes-client ==1.34.3",
    # The peer of the benchmarks. The tool `kubernetes` is newer, but is built without optimization.
    "kube-apiserver": "kubernetes-server ==1.34.3",
    "helm": "kubernetes-helm ==4.2.0",
    "k9s": "k9s ==0.50.18",
    "docker-compose": "docker-compose ==5.5.1",
    "coredns": "coredns ==1.8.4",
    "tofu": "opentofu ==1.11.5",
    "terraform-provider-kubernetes": "terraform-provider-kubernetes ==3.1.0",
    # Debian builds its own without the discovery of Kubernetes.
    "prometheus": "prometheus ==2.34.0",
    "oauth2-proxy": "oauth2-proxy ==7.15.1",
    "traefik": "traefik ==3.7.1",
    "restic": "restic ==0.18.1",
    # Argo CD is one program, whose name decides whether it is the client or one of the servers.
    "argocd": "argocd-cli ==3.4.3",
    "flux": "flux ==2.8.8",
}
NAMES = [
    *DEBIAN,
    *GO_PROGRAMS,
    *PINNED,
    "grpc-js",
    "oidc-provider",
    "keycloak",
    "page-tools",
    "debian-root",
    "firewalld-files",
    "docker-files",
    "haproxy-bundled",
    "haproxy-newest",
    "kernel",
    "kopf",
    "ansible",
    "monitoring",
    "cert-manager",
    "device-plugins",
    "kubernetes",
    "current-kubectl",
    "current-elector",
    "conformance-suite",
    "csi-sidecars",
    "gateway-suite",
    "soak-stack",
]
_FOR_BENCHMARKS = (
    "kube-apiserver",
    "http",
    "throughput",
    "small-machine",
    "etcd-benchmark",
    "etcd-3.6",
    "kube-nodes",
    "rest-load",
)
_NOT_FOR_TESTS = (
    *_FOR_BENCHMARKS,
    "vm-arm64",
    "keycloak",
    "cert-manager",
    "device-plugins",
    "conformance-images",
    "conformance-suite",
    "csi-sidecars",
    "coredns",
    "invalid-packets",
    "monitoring",
    "gateway-suite",
    "argocd",
    "flux",
    "soak-tools",
    "soak-stack",
)
# The name `tests` stands for these.
FOR_TESTS = [name for name in NAMES if name not in _NOT_FOR_TESTS]
# For each program that conda-forge can bring: its package, the argument that prints its version, and the
# oldest version that will do.
CONDA = {
    "go": ("go-nocgo 1.26.*", "version", (1, 26)),
    "node": ("nodejs 22.*", "--version", (20,)),
    "etcd": ("etcd 3.4.*", "--version", (3, 4)),
}


def search_path() -> str:
    """Returns PATH with the cache in front, and with the sbin folders, which an ordinary user's PATH lacks."""
    cached = [str(TOOLS / "conda" / name / "bin") for name in (*PINNED, *CONDA)]
    return os.pathsep.join([*cached, os.environ["PATH"], "/usr/sbin", "/sbin"])


def is_installed(program: str) -> bool:
    """Whether a program is on PATH. An absolute path may be that of any file."""
    return os.path.exists(program) if os.path.isabs(program) else shutil.which(program) is not None


def is_installable(name: str) -> bool:
    """Whether `./scripts/install` knows a name: that of a tool, of a group of packages, or of one program."""
    return name in NAMES or name in DEBIAN_PROGRAMS or name in CONDA


def digest_of(sources: Iterable[Path]) -> str:
    """Returns the content of the stamp of a tool that is made of these files."""
    return hashlib.sha256(
        b"".join(path.read_bytes() for path in sorted(sources) if path.exists())
    ).hexdigest()


def is_made_of(name: str, sources: Iterable[Path]) -> bool:
    """Whether the cache has a tool, and made it of these files as they are now."""
    stamp = TOOLS / f"{name}.stamp"
    return (TOOLS / name).exists() and stamp.exists() and stamp.read_text() == digest_of(sources)


def is_available(name: str) -> bool:
    """Whether a program or a tool is there. A pinned or built one counts only in its current version."""
    if name in PINNED:
        stamp = TOOLS / "conda" / name / "package"
        return stamp.exists() and stamp.read_text() == PINNED[name]
    if name in NAMES and name not in DEBIAN:
        listed = TOOLS / f"{name}.sources"
        return listed.exists() and is_made_of(name, [ROOT / path for path in listed.read_text().splitlines()])
    return is_installed(name)
