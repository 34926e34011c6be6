"""Installs the external programs that tests and benchmarks run, unless they are there already.

Test tools and Kubernetes' programs go into a cache (ORCHESTRA_TOOLS, by default ~/.cache/orchestra) and need
no root. So do Go, Node.js and etcd, from conda-forge, if the machine lacks them. The other programs are
Debian packages: root installs them with apt, after a confirmation unless CI is set or there is no terminal.
"""

import argparse
import fcntl
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from scripts.installer import go_builds, haproxies, kernel, keycloak
from scripts.installer.programs import (
    CONDA,
    DEBIAN,
    DEBIAN_PROGRAMS,
    EXTERNAL_TOOLS,
    FOR_TESTS,
    GO_PROGRAMS,
    NAMES,
    PAGE_TOOLS,
    PINNED,
    ROOT,
    TOOLS,
    is_installable,
    is_installed,
    search_path,
)
from scripts.installer.steps import APT, NotInstalled, make_once, provide, provide_pinned, run, say

# Services are called as their programs are, except these.
_SERVICES = {"knotd": "knot", "pg_ctlcluster": "postgresql", "sshd": "ssh"}


def _missing(names: Iterable[str]) -> dict[str, str]:
    """Returns the programs that are not on PATH, each with its Debian package. A name may be that of a group."""
    wanted = [program for name in names for program in DEBIAN.get(name, [name])]
    return {program: DEBIAN_PROGRAMS[program] for program in wanted if not is_installed(program)}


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


def _from_debian(names: list[str]) -> None:
    """Installs with apt what is missing. etcd alone is no failure here, because conda-forge has it too."""
    missing = _missing(names)
    packages = sorted(set(missing.values()))
    if packages and os.geteuid() == 0 and shutil.which("apt-get") and _is_allowed(packages):
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        with _no_services_started():
            run(*APT, "update", env=environment)
            run(*APT, "install", "-y", "--no-install-recommends", *packages, env=environment)
        if Path("/run/systemd/system").is_dir():
            for program in missing:
                # Most programs have no service, so a failure is the usual case.
                command = ["systemctl", "disable", "--now", _SERVICES.get(program, program)]
                subprocess.run(command, capture_output=True, check=False)
    if left := _missing(name for name in names if name != "etcd"):
        command = f"apt-get install {' '.join(sorted(set(left.values())))}"
        raise NotInstalled(
            f"these programs are missing: {', '.join(left)}. On Debian, root gets them with: {command}"
        )


def _is_allowed(packages: list[str]) -> bool:
    say(
        f"apt-get is about to install these packages, and to start none of their services: {' '.join(packages)}"
    )
    if os.environ.get("CI") or not sys.stdin.isatty():
        return True
    print("install: Go ahead? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _kopf() -> None:
    """Unpacks kopf into a folder, of which a test makes an image."""
    source = EXTERNAL_TOOLS / "kopf" / "requirements.txt"
    folder = TOOLS / "kopf"

    def install() -> None:
        run(ROOT / "scripts/setup")
        shutil.rmtree(folder, ignore_errors=True)
        run(ROOT / ".venv/bin/python", "-m", "pip", "install", "--target", folder, "-r", source)

    make_once(folder.name, [source], install)


def _ansible() -> None:
    """Installs Ansible's core into a folder, and takes `kubernetes.core` from Ansible's bundle of collections."""
    sources = EXTERNAL_TOOLS / "ansible"
    folder = TOOLS / "ansible"
    pip = (ROOT / ".venv/bin/python", "-m", "pip")

    def install() -> None:
        run(ROOT / "scripts/setup")
        say("installing Ansible and its collection for Kubernetes (once)")
        shutil.rmtree(folder, ignore_errors=True)
        run(*pip, "install", "--target", folder, "-r", sources / "requirements.txt")
        with tempfile.TemporaryDirectory() as downloads:
            run(*pip, "download", "--no-deps", "--dest", downloads, "-r", sources / "collections.txt")
            (wheel,) = Path(downloads).iterdir()
            with zipfile.ZipFile(wheel) as bundle:
                prefix = "ansible_collections/kubernetes/core/"
                bundle.extractall(folder, [name for name in bundle.namelist() if name.startswith(prefix)])

    make_once(folder.name, sources.iterdir(), install)


def _from_npm(name: str, package: Path) -> None:
    """Installs what the lock file in the folder `package` names."""
    sources = list(package.glob("package*.json"))
    folder = TOOLS / name

    def install() -> None:
        if not shutil.which("npm"):
            raise NotInstalled("Node.js is on PATH, but npm is not")
        folder.mkdir(exist_ok=True)
        for source in sources:
            shutil.copy(source, folder)
        # Node.js ignores the machine's own certificate authorities unless it is told where they are.
        environment = {"NODE_EXTRA_CA_CERTS": ssl.get_default_verify_paths().cafile or "", **os.environ}
        run("npm", "ci", "--prefix", folder, "--ignore-scripts", "--no-audit", "--no-fund", env=environment)

    provide("node")
    make_once(name, sources, install)


def _unpack_packages(packages: set[str], root: Path) -> None:
    """Replaces the folder `root` by one with the files of Debian's packages."""
    with tempfile.TemporaryDirectory(dir=TOOLS) as work:
        run(*APT, "download", *packages, cwd=work)
        made = Path(work, "root")
        for name in ("bin", "sbin", "lib", "lib64"):
            (made / "usr" / name).mkdir(parents=True)
            (made / name).symlink_to(f"usr/{name}")
        # No file keeps its set-uid bit.
        each = 'dpkg-deb --fsys-tarfile "$deb" | tar -xC root --keep-directory-symlink --no-same-permissions'
        run("bash", "-eo", "pipefail", "-c", f"for deb in *.deb; do {each}; done", cwd=work)
        shutil.rmtree(root, ignore_errors=True)
        made.rename(root)


def _debian_root() -> None:
    """Unpacks packages for the images of tests into one folder. The machine gets neither them nor their services."""
    source = EXTERNAL_TOOLS / "debian-packages.txt"
    root = TOOLS / "debian-root"
    wanted = re.findall(r"^[a-z]\S*", source.read_text(), re.MULTILINE)

    def unpack() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled(
                "the images of some tests are made of Debian's packages, and apt-get is missing"
            )
        say(f"unpacking Debian's {', '.join(wanted)} into {root} (once)")
        if os.geteuid() == 0:
            run(*APT, "update")
        on_an_empty_machine = ("-o", "Dir::State::status=/dev/null", "-o", "Dir::Cache::pkgcache=")
        plan = run(*APT, *on_an_empty_machine, "--simulate", "install", "--no-install-recommends", *wanted)
        # Perl and ICU are large, and no program of the images loads them.
        libraries = re.findall(r"^Inst (z?lib(?!perl|icu)\S+)", plan, re.MULTILINE)
        _unpack_packages({*wanted, *libraries}, root)

    make_once(root.name, [source], unpack)


def _daemon_files(daemon: str) -> None:
    """Unpacks a daemon, and what the machine lacks for it. Installing it would change the machine's firewall."""
    source = EXTERNAL_TOOLS / f"{daemon}-packages.txt"
    root = TOOLS / f"{daemon}-files"
    wanted = re.findall(r"^[a-z]\S*", source.read_text(), re.MULTILINE)

    def unpack() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled(f"the tests run Debian's {daemon}, and apt-get is missing")
        say(f"unpacking Debian's {daemon} into {root} (once)")
        if os.geteuid() == 0:
            run(*APT, "update")
        plan = run(*APT, "--simulate", "install", "--no-install-recommends", *wanted)
        _unpack_packages({*wanted, *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)}, root)

    make_once(root.name, [source], unpack)


def main() -> int:
    """Installs all that it can. The status is 1 if something is missing afterwards."""
    parser = argparse.ArgumentParser("./scripts/install", description=__doc__)
    known = ", ".join(["tests", *NAMES])
    parser.add_argument(
        "names", nargs="+", metavar="NAME", help=f"one program, such as curl, or one of: {known}"
    )
    asked = parser.parse_args().names
    if unknown := [name for name in asked if name != "tests" and not is_installable(name)]:
        parser.error(f"unknown name: {', '.join(unknown)} (--help lists the names)")
    aliases = {
        "tests": FOR_TESTS,
        "etcdctl": ["etcd"],
        "keycloak": ["java", "keycloak"],
        "kernel": ["kernel-build", "kernel"],
    }
    names = list(dict.fromkeys(each for name in asked for each in aliases.get(name, [name])))
    os.environ["PATH"] = search_path()
    steps = [partial(_from_debian, [name for name in names if name in DEBIAN or name in DEBIAN_PROGRAMS])]
    steps += [partial(provide, name) for name in names if name in CONDA]
    steps += [partial(go_builds.program, name) for name in names if name in GO_PROGRAMS]
    steps += [partial(provide_pinned, name) for name in names if name in PINNED]
    other_steps = {
        **go_builds.STEPS,
        "kopf": _kopf,
        "ansible": _ansible,
        "grpc-js": partial(_from_npm, "grpc-js", EXTERNAL_TOOLS / "node"),
        "oidc-provider": partial(_from_npm, "oidc-provider", EXTERNAL_TOOLS / "oidc_provider"),
        "keycloak": keycloak.install,
        "kernel": kernel.install,
        "page-tools": partial(_from_npm, "page-tools", PAGE_TOOLS),
        "debian-root": _debian_root,
        "firewalld-files": partial(_daemon_files, "firewalld"),
        "docker-files": partial(_daemon_files, "docker"),
        **{name: partial(haproxies.install, name) for name in haproxies.SUITES},
    }
    steps += [step for name, step in other_steps.items() if name in names]
    TOOLS.mkdir(parents=True, exist_ok=True)
    status = 0
    with (TOOLS / "lock").open("w") as lock:
        # Checkouts share the cache.
        fcntl.flock(lock, fcntl.LOCK_EX)
        for step in steps:
            try:
                step()
            except NotInstalled as error:
                say(str(error))
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
