"""Installs the programs of others that tests and benchmarks run, unless they are there already.

Judges go into a cache (ORCHESTRA_TOOLS, by default ~/.cache/orchestra) and need no root. So do Go, Node.js and
etcd, from conda-forge, where the machine lacks them, and Kubernetes' programs. The other programs are Debian's: root installs them with
apt, after a question unless CI is set or there is no terminal.

This file imports only the standard library, so that it can work while scripts/setup makes .venv.
"""

import argparse
import asyncio
import fcntl
import hashlib
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
TOOLS = Path(os.environ.get("ORCHESTRA_TOOLS") or Path.home() / ".cache" / "orchestra")
_CHANNEL = os.environ.get("ORCHESTRA_CONDA_CHANNEL") or "https://conda.anaconda.org/conda-forge"
_JUDGES = ROOT / "tests" / "judges"

# For each group of Debian's packages: the programs that are looked for, and the package of each.
DEBIAN = {
    "etcd": {"etcd": "etcd-server", "etcdctl": "etcd-client"},
    "network": {"ip": "iproute2", "nft": "nftables", "iptables": "iptables"},
    "rootless": {"newuidmap": "uidmap", "slirp4netns": "slirp4netns"},
    "dns": {"dig": "bind9-dnsutils", "dnsperf": "dnsperf", "unbound": "unbound", "musl-gcc": "musl-tools"},
    "terminal": {"tmux": "tmux"},
    "systemd": {"systemd-analyze": "systemd"},
    "http": {"nginx": "nginx-light", "wrk": "wrk"},
    "images": {
        "docker-registry": "docker-registry",
        "skopeo": "skopeo",
        "umoci": "umoci",
        "runc": "runc",
        "busybox": "busybox-static",
    },
    "apparmor": {"apparmor_parser": "apparmor"},
    "builders": {"buildah": "buildah", "podman": "podman"},
    "kubelet": {"containerd": "containerd", "/usr/lib/cni/ptp": "containernetworking-plugins"},
    "programs": {
        "redis-server": "redis-server",
        "redis-cli": "redis-server",
        "nginx": "nginx-light",
        "curl": "curl",
        "faketime": "faketime",
        "openssl": "openssl",
        "pg_ctlcluster": "postgresql",
    },
    "conformance-images": {
        "gcc": "gcc",
        "curl": "curl",
        "dig": "bind9-dnsutils",
        "nc.openbsd": "netcat-openbsd",
        "openssl": "openssl",
    },
    "ssh": {"ssh": "openssh-client", "sshd": "openssh-server", "sudo": "sudo", "tcsh": "tcsh"},
    "vm": {
        "qemu-system-x86_64": "qemu-system-x86",
        "mmdebstrap": "mmdebstrap",
        "mke2fs": "e2fsprogs",
        "ssh": "openssh-client",
    },
    "vm-arm64": {
        "qemu-system-aarch64": "qemu-system-arm",
        "mmdebstrap": "mmdebstrap",
        "mke2fs": "e2fsprogs",
        "depmod": "kmod",
        "cpio": "cpio",
    },
}
# For each program that is built from source: the folder of the Go module that pins its version, and its package.
GO_PROGRAMS = {
    "h2spec": (_JUDGES, "github.com/summerwind/h2spec/cmd/h2spec"),
    "h2specd": (_JUDGES, "github.com/summerwind/h2spec/cmd/h2specd"),
    "interop": (_JUDGES, "./interop"),
    "grpcurl": (_JUDGES, "github.com/fullstorydev/grpcurl/cmd/grpcurl"),
    "oci-conformance": (_JUDGES, "github.com/opencontainers/distribution-spec/conformance"),
    "s3": (_JUDGES, "./s3"),
    "elector": (_JUDGES / "elector", "."),
    "etcd-benchmark": (ROOT / "scripts/benchmarks/etcd", "go.etcd.io/etcd/v3/tools/benchmark"),
    "etcd-3.6": (ROOT / "scripts/benchmarks/etcd", "go.etcd.io/etcd/server/v3"),
    "rest-load": (ROOT / "scripts/benchmarks/rest_load", "."),
}
# Programs of Kubernetes and its clients, each with its package on conda-forge. Their versions matter, so those
# that the machine has are not used.
PINNED = {
    "kubectl": "kubernetes-client ==1.34.3",
    "kube-apiserver": "kubernetes-server ==1.34.3",
    "helm": "kubernetes-helm ==4.2.0",
    "k9s": "k9s ==0.50.18",
    # Debian builds its own without the discovery of Kubernetes.
    "prometheus": "prometheus ==2.34.0",
}
NAMES = [*DEBIAN, *GO_PROGRAMS, *PINNED, "grpc-js", "debian-root", "conformance-suite"]
_FOR_BENCHMARKS = ("http", "etcd-benchmark", "etcd-3.6", "rest-load")
_NOT_FOR_TESTS = (*_FOR_BENCHMARKS, "vm", "vm-arm64", "conformance-images", "conformance-suite")
# The name `tests` stands for these.
FOR_TESTS = [name for name in NAMES if name not in _NOT_FOR_TESTS]
# For each program that conda-forge can bring: its package, the argument that prints its version, and the oldest
# version that will do.
_CONDA = {
    "go": ("go-nocgo 1.26.*", "version", (1, 26)),
    "node": ("nodejs 22.*", "--version", (20,)),
    "etcd": ("etcd 3.4.*", "--version", (3, 4)),
}
# A machine that has just started may be looking for its updates.
_APT = ("apt-get", "-qq", "-o", "DPkg::Lock::Timeout=300", "-o", "Acquire::Retries=5")
_UNOPTIMIZED = "-N -l -dwarf=false"
# Services are called as their programs are, except these.
_SERVICES = {"pg_ctlcluster": "postgresql", "sshd": "ssh"}


class NotInstalled(Exception):
    """A program could not be installed. The message says why."""


def search_path() -> str:
    """Returns PATH with the cache in front, and with the sbin folders, which an ordinary user's PATH lacks."""
    cached = [str(TOOLS / "conda" / name / "bin") for name in (*PINNED, *_CONDA)]
    return os.pathsep.join([*cached, os.environ["PATH"], "/usr/sbin", "/sbin"])


def how_to_get(program: str) -> str:
    """Returns the command that installs a program, for messages."""
    for group, packages in DEBIAN.items():
        if program in packages and group != "etcd":
            return f"as root: apt-get install {packages[program]}"
    name = {"etcdctl": "etcd", "node": "grpc-js"}.get(program, program)
    return f"./scripts/install {name}"


def _say(text: str) -> None:
    print(f"install: {text}", file=sys.stderr, flush=True)


def _run(*words: object, **options: object) -> str:
    """Runs a program and returns its output, which is shown only if it fails."""
    command = [str(word) for word in words]
    done = subprocess.run(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
        **options,
    )
    if done.returncode:
        raise NotInstalled(f"`{' '.join(command)}` failed:\n{done.stdout.rstrip()}")
    return done.stdout


def _missing(groups: Iterable[str]) -> dict[str, str]:
    """Returns the programs of these groups that are not on PATH, each with its Debian package."""
    wanted = {program: package for group in groups for program, package in DEBIAN[group].items()}
    return {program: package for program, package in wanted.items() if not shutil.which(program)}


@contextmanager
def _no_services_started() -> Iterator[None]:
    """Keeps packages from starting their services, unless the machine has a policy of its own."""
    policy = Path("/usr/sbin/policy-rc.d")
    if policy.exists():
        yield
        return
    try:
        policy.write_text("#!/bin/sh\nexit 101\n")
        policy.chmod(0o755)
        yield
    finally:
        policy.unlink()


def _from_debian(groups: list[str]) -> None:
    """Installs with apt what is missing. etcd alone is no failure here, because conda-forge has it too."""
    missing = _missing(groups)
    packages = sorted(set(missing.values()))
    if packages and os.geteuid() == 0 and shutil.which("apt-get") and _is_allowed(packages):
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        with _no_services_started():
            _run(*_APT, "update", env=environment)
            _run(*_APT, "install", "-y", "--no-install-recommends", *packages, env=environment)
        if Path("/run/systemd/system").is_dir():
            for program in missing:
                # Most programs have no service, so a failure is the usual case.
                command = ["systemctl", "disable", "--now", _SERVICES.get(program, program)]
                subprocess.run(command, capture_output=True, check=False)
    if left := _missing(group for group in groups if group != "etcd"):
        command = f"apt-get install {' '.join(sorted(set(left.values())))}"
        raise NotInstalled(
            f"these programs are missing: {', '.join(left)}. On Debian, root gets them with: {command}"
        )


def _is_allowed(packages: list[str]) -> bool:
    _say(
        f"apt-get is about to install these packages, and to start none of their services: {' '.join(packages)}"
    )
    if os.environ.get("CI") or not sys.stdin.isatty():
        return True
    print("install: Go ahead? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _provide(program: str) -> None:
    """Brings a program from conda-forge into the cache, unless PATH has a version that will do."""
    package, argument, oldest = _CONDA[program]
    if shutil.which(program):
        said = subprocess.run([program, argument], capture_output=True, text=True, check=False).stdout
        version = re.search(r"(\d+)\.(\d+)", said)
        if version and tuple(map(int, version.groups())) >= oldest:
            return
    _from_conda(program, package)


def _pinned(program: str) -> None:
    """Brings a program from conda-forge into the cache, unless the cache has that very version."""
    stamp = TOOLS / "conda" / program / "package"
    if not (stamp.exists() and stamp.read_text() == PINNED[program]):
        _from_conda(program, PINNED[program])
        stamp.write_text(PINNED[program])


def _from_conda(program: str, package: str) -> None:
    _say(f"fetching {package} from conda-forge into {TOOLS} (once)")
    # It is a process of its own because py-rattler's threads crash a Python that shuts down.
    code = "import sys; from scripts.install import fetch; fetch(*sys.argv[1:])"
    _run(ROOT / "scripts/setup")
    try:
        _run(ROOT / ".venv/bin/python", "-c", code, package, TOOLS / "conda" / program)
    except BaseException:
        shutil.rmtree(TOOLS / "conda" / program, ignore_errors=True)
        raise


def fetch(package: str, folder: str) -> None:
    """Installs a package of conda-forge with its dependencies into a folder, and ends the process."""
    import rattler

    async def install() -> None:
        cache = TOOLS / "conda" / "cache"
        gateway = rattler.Gateway(cache_dir=cache / "index")
        system = rattler.VirtualPackage.detect()
        records = await rattler.solve([_CHANNEL], [package], gateway=gateway, virtual_packages=system)
        await rattler.install(records, folder, cache_dir=cache / "packages", show_progress=False)

    sys.tracebacklimit = 0
    asyncio.run(install())
    os._exit(0)


def _make(name: str, sources: Iterable[Path], make: Callable[[], None]) -> None:
    """Calls `make`, unless the cache has `name` and made it of the same sources."""
    stamp = TOOLS / f"{name}.stamp"
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(sources))).hexdigest()
    if not ((TOOLS / name).exists() and stamp.exists() and stamp.read_text() == digest):
        make()
        stamp.write_text(digest)


def _go(module: Path, verb: str, *words: object) -> None:
    environment = {**os.environ, "CGO_ENABLED": "0", "GOGC": "400"}
    _run("nice", "go", verb, "-buildvcs=false", *words, cwd=module, env=environment)


def _go_program(name: str) -> None:
    module, package = GO_PROGRAMS[name]

    def build() -> None:
        _provide("go")
        _say(f"building {name} (once)")
        # Nobody debugs or times a judge, so its build saves that work. A benchmark's program is optimized.
        compiler = _UNOPTIMIZED if module.is_relative_to(_JUDGES) else "-dwarf=false"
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

    _make(name, [*module.glob("go.*"), *module.glob("*.go"), *module.glob("*/*.go")], build)


def _conformance_suite() -> None:
    """Builds Kubernetes' own suite, the program that runs it, and the programs of its images."""
    module, folder = ROOT / "scripts/official/suite", TOOLS / "conformance-suite"
    version = PINNED["kubectl"].partition("==")[2]
    flags = (
        f"-gcflags=all={_UNOPTIMIZED}",
        f"-ldflags=-s -w -X k8s.io/component-base/version.gitVersion=v{version}",
    )
    programs = {
        "ginkgo": "github.com/onsi/ginkgo/v2/ginkgo",
        "agnhost": "k8s.io/kubernetes/test/images/agnhost",
        "nonewprivs": "k8s.io/kubernetes/test/images/nonewprivs",
        "sample-apiserver": "k8s.io/sample-apiserver",
        "etcd": "go.etcd.io/etcd/server/v3",
    }

    def build() -> None:
        _provide("go")
        _say("building the conformance suite (once; it takes about ten minutes of a core, and 3 GB of disk)")
        folder.mkdir(exist_ok=True)
        _go(module, "test", "-c", "-vet=off", *flags, "-o", folder / "e2e.test", ".")
        for name, package in programs.items():
            _go(module, "build", *flags, "-o", folder / name, package)

    _make(folder.name, module.iterdir(), build)


def _grpc_js() -> None:
    sources, folder = list((_JUDGES / "node").glob("*.json")), TOOLS / "grpc-js"

    def install() -> None:
        if not shutil.which("npm"):
            raise NotInstalled("Node.js is on PATH, but npm is not")
        folder.mkdir(exist_ok=True)
        for source in sources:
            shutil.copy(source, folder)
        # Node.js ignores the machine's own certificate authorities unless it is told where they are.
        environment = {"NODE_EXTRA_CA_CERTS": ssl.get_default_verify_paths().cafile or "", **os.environ}
        _run("npm", "ci", "--prefix", folder, "--ignore-scripts", "--no-audit", "--no-fund", env=environment)

    _provide("node")
    _make("grpc-js", sources, install)


def _debian_root() -> None:
    """Unpacks packages for the images of tests into one folder. The machine gets neither them nor their services."""
    source, root = _JUDGES / "debian-packages.txt", TOOLS / "debian-root"
    wanted = re.findall(r"^[a-z]\S*", source.read_text(), re.MULTILINE)

    def unpack() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled(
                "the images of some tests are made of Debian's packages, and apt-get is missing"
            )
        _say(f"unpacking Debian's {', '.join(wanted)} into {root} (once)")
        if os.geteuid() == 0:
            _run(*_APT, "update")
        on_an_empty_machine = ("-o", "Dir::State::status=/dev/null", "-o", "Dir::Cache::pkgcache=")
        plan = _run(*_APT, *on_an_empty_machine, "--simulate", "install", "--no-install-recommends", *wanted)
        # Perl and ICU are large, and no program of the images loads them.
        libraries = re.findall(r"^Inst (z?lib(?!perl|icu)\S+)", plan, re.MULTILINE)
        with tempfile.TemporaryDirectory(dir=TOOLS) as work:
            _run(*_APT, "download", *{*wanted, *libraries}, cwd=work)
            made = Path(work, "root")
            for name in ("bin", "sbin", "lib", "lib64"):
                (made / "usr" / name).mkdir(parents=True)
                (made / name).symlink_to(f"usr/{name}")
            # No file keeps its set-uid bit.
            each = (
                'dpkg-deb --fsys-tarfile "$deb" | tar -xC root --keep-directory-symlink --no-same-permissions'
            )
            _run("bash", "-eo", "pipefail", "-c", f"for deb in *.deb; do {each}; done", cwd=work)
            shutil.rmtree(root, ignore_errors=True)
            made.rename(root)

    _make(root.name, [source], unpack)


def main() -> int:
    """Installs all that it can. The status is 1 if something is missing afterwards."""
    parser = argparse.ArgumentParser("./scripts/install", description=__doc__)
    parser.add_argument(
        "names", nargs="+", metavar="NAME", choices=["tests", *NAMES], help="one of: %(choices)s"
    )
    asked = parser.parse_args().names
    names = [name for name in NAMES if name in asked or ("tests" in asked and name in FOR_TESTS)]
    os.environ["PATH"] = search_path()
    steps = [partial(_from_debian, [name for name in names if name in DEBIAN])]
    steps += [partial(_provide, "etcd")] * ("etcd" in names)
    steps += [partial(_go_program, name) for name in names if name in GO_PROGRAMS]
    steps += [partial(_pinned, name) for name in names if name in PINNED]
    steps += [_conformance_suite] * ("conformance-suite" in names)
    steps += [_grpc_js] * ("grpc-js" in names)
    steps += [_debian_root] * ("debian-root" in names)
    TOOLS.mkdir(parents=True, exist_ok=True)
    status = 0
    with (TOOLS / "lock").open("w") as lock:
        # Checkouts share the cache.
        fcntl.flock(lock, fcntl.LOCK_EX)
        for step in steps:
            try:
                step()
            except NotInstalled as error:
                _say(str(error))
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
