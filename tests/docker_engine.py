"""Runs Debian's Docker engine with private files, as the specification of how Compose projects behave.

The engine changes the firewall and the devices of the caller's network namespace, so that must be a private
one. Like Docker on a user's machine, it shares the namespace with the cluster, and so both share its ports.
"""

import contextlib
import json
import os
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from scripts.installer.programs import TOOLS
from tests.needs import needs, needs_root
from tests.waiting import DEADLINE_SECONDS

_FILES = TOOLS / "docker-files"
PROGRAMS = ("docker-files", "docker-compose", "containerd", "runc", "iptables")
needs_docker = needs(*PROGRAMS) if os.geteuid() == 0 else needs_root
# The engine and its containerd ignore their flags for some of the files below /run and /opt.
_START = 'mount -t tmpfs run /run && mount -t tmpfs opt /opt && exec dockerd --config-file "$0"'


class Docker:
    """A running engine. `environment` has the variables that lead Docker's clients to it."""

    def __init__(self, folder: Path) -> None:
        self.socket = folder / "docker.sock"
        self.environment = {
            "DOCKER_HOST": f"unix://{self.socket}",
            "DOCKER_CONFIG": str(folder / "client"),
            "PATH": os.pathsep.join([f"{_FILES}/usr/bin", f"{_FILES}/usr/sbin", os.environ["PATH"]]),
        }

    def run(
        self,
        line: str,
        *,
        cwd: Path | None = None,
        stdin: bytes = b"",
        variables: Mapping[str, str] | None = None,
    ) -> subprocess.CompletedProcess[bytes]:
        """Runs `docker LINE`, where LINE may begin with `compose`."""
        first, *others = shlex.split(line)
        return subprocess.run(
            ["docker-compose", *others] if first == "compose" else ["docker", first, *others],
            cwd=cwd,
            env={**os.environ, **self.environment, **(variables or {})},
            input=stdin,
            capture_output=True,
            timeout=2 * DEADLINE_SECONDS,
            check=False,
        )

    def output(self, line: str, *, cwd: Path | None = None, stdin: bytes = b"") -> str:
        """Returns the standard output of `docker LINE`, which must succeed."""
        done = self.run(line, cwd=cwd, stdin=stdin)
        assert done.returncode == 0, f"docker {line}: {done.stderr.decode(errors='replace')}"
        return done.stdout.decode()


@contextlib.contextmanager
def docker_engine(folder: Path, *, mirror: str = "") -> Iterator[Docker]:
    """Runs an engine in a new folder. It pulls from the registry at `mirror` (HOST:PORT) in place of Docker Hub."""
    folder.mkdir()
    docker = Docker(folder)
    cgroup = f"docker-test-{os.urandom(4).hex()}"
    settings = {
        "hosts": [docker.environment["DOCKER_HOST"]],
        "data-root": str(folder / "data"),
        "deprecated-key-path": str(folder / "key.json"),
        "cgroup-parent": f"/{cgroup}",
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "registry-mirrors": [f"http://{mirror}"] if mirror else [],
    }
    (folder / "daemon.json").write_text(json.dumps(settings))
    log_path = folder / "engine.log"
    with (
        log_path.open("wb") as log,
        subprocess.Popen(
            ["unshare", "--mount", "sh", "-c", _START, folder / "daemon.json"],
            env=os.environ | docker.environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as engine,
    ):
        try:
            # The engine listens early, and answers once it has started.
            while docker.run("version").returncode != 0:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    engine.wait(0.1)
                assert engine.returncode is None, log_path.read_text()
            try:
                yield docker
            finally:
                # A stopping engine would grant each container its grace period.
                if running := docker.run("ps --quiet").stdout.decode():
                    docker.run(f"rm --force {running}")
        finally:
            engine.terminate()
            engine.wait()
            _remove_cgroup(cgroup)


def _remove_cgroup(name: str) -> None:
    root = Path("/sys/fs/cgroup")
    for top in {path.resolve() for path in (*root.glob(name), *root.glob(f"*/{name}"))}:
        for folder, _, _ in os.walk(top, topdown=False):
            os.rmdir(folder)
