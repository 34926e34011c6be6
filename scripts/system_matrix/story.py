"""The steps that all rows share. Each starts from what the one before has left, and returns what it saw."""

import http.client
import re
import shlex
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from scripts.harness.tour import Failed, expect
from scripts.system_matrix import downloads, lan
from scripts.system_matrix.machine import Machine, eventually
from scripts.system_matrix.traces import traces
from scripts.virtual import supplies

_USER = "pi"
HOME = f"/home/{_USER}"
_HOST = "shop.test"
_PUBLISHED_PORT = 8080
_ITEM = "a teapot"
_REQUEST_SECONDS = 20
_COMPOSE_FILES = (
    Path(supplies.__file__).with_name("compose.yaml"),
    Path(__file__).with_name("compose.override.yaml"),
)
_SETTINGS = {
    "/etc/apt/apt.conf.d/lan": f'Acquire::http::Proxy::{lan.MIRROR_HOST} "DIRECT";\n',
    "/etc/pip.conf": f"[global]\nindex-url = {lan.MIRROR}/simple\ntrusted-host = {lan.MIRROR_HOST}\n",
    "/etc/environment": (
        f"ORCHESTRA_DEBIAN_MIRROR={lan.MIRROR}/debian\nORCHESTRA_CONDA_CHANNEL={lan.MIRROR}/conda-forge\n"
    ),
    f"/etc/sudoers.d/{_USER}": f"Defaults env_file=/etc/environment\n{_USER} ALL=(ALL) NOPASSWD: ALL\n",
}


@dataclass
class Site:
    """A machine, its user, and what the steps remember. `logs` is a folder."""

    machine: Machine
    wheel: Path
    logs: Path
    # What the machine has without Orchestra.
    bare: set[str] = field(default_factory=set)
    # What the system itself has added or removed since.
    changed_by_system: set[str] = field(default_factory=set)
    # The certificate of the cluster's own authority, in PEM.
    authority: str = ""
    # The system's Python that the user starts the installation with.
    python: str = "python3"
    can_download_python: bool = True

    def type(self, command: str) -> str:
        """Runs a command as the ordinary user, and returns all that it prints. Raises: Failed."""
        with (self.logs / "transcript").open("a") as transcript:
            print(f"$ {command}", file=transcript, flush=True)
            try:
                said = self.machine.run(f"runuser --login {_USER} --command {shlex.quote(command)} 2>&1")
            except Failed as failure:
                print(failure, file=transcript)
                raise
            print(said, file=transcript)
        expect("Traceback" not in said, f"{command} has printed a traceback: {said}")
        return said

    def write(self, files: Mapping[str, str]) -> None:
        """Writes texts by path, as root."""
        for path, text in files.items():
            self.machine.run(f"mkdir -p {Path(path).parent} && cat >{path}", text)

    def use_suites(self, *suites: str) -> None:
        """Makes these suites of the LAN's mirror the only sources of apt."""
        self.write(
            {"/etc/apt/sources.list": "".join(f"deb {lan.MIRROR}/debian {it} main\n" for it in suites)}
        )

    def apt(self, words: str) -> None:
        """Runs apt-get without questions, after updating its lists."""
        options = "-qq -y --no-install-recommends -o Dpkg::Options::=--force-confold"
        self.machine.run(f"apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get {options} {words}")

    def eventually(self, check: Callable[[], object]) -> None:
        """Waits until a check passes."""
        eventually(check, self.machine.patience_seconds)

    def keep_logs(self) -> None:
        """Saves what may explain a failure."""
        commands = {
            "journal": "journalctl --no-pager",
            "network": "ip address; ip route; nft list ruleset",
            "cluster": "export PATH=$PATH:/usr/local/bin; orchestra get pods -A -o wide; "
            "orchestra get events -A; orchestra describe nodes; orchestra doctor",
        }
        for name, script in commands.items():
            said = self.machine.run(f"timeout 60 sh -c {shlex.quote(script)} 2>&1", check=False)
            (self.logs / name).write_text(f"{said}\n")


Step = Callable[[Site], str]


@contextmanager
def as_change_of_system(site: Site) -> Iterator[None]:
    """What the block adds or removes does not count as a trace of Orchestra."""
    before = traces(site.machine)
    yield
    # The names of Orchestra's links begin with "orch" too.
    site.changed_by_system |= {line for line in before ^ traces(site.machine) if "orch" not in line}


def wait_for_boot(site: Site) -> None:
    """Returns when systemd has started all units. Raises: Failed if one of them has failed."""
    state = site.machine.run("systemctl is-system-running --wait", check=False)
    expect(state == "running", f"the system is {state}: {site.machine.run('systemctl --failed')}")


def boots(site: Site) -> str:
    """The system boots"""
    wait_for_boot(site)
    site.write(_SETTINGS)
    site.use_suites(site.machine.run(". /etc/os-release; echo $VERSION_CODENAME"))
    site.machine.run(f"useradd --create-home --shell /bin/bash {_USER}")
    architecture = site.machine.run("dpkg --print-architecture")
    for file in (site.wheel, downloads.postgres_image(architecture), *_COMPOSE_FILES):
        site.machine.copy_in(file, HOME)
    return site.machine.run(
        '. /etc/os-release; echo "$PRETTY_NAME, $(python3 -V), $(systemctl --version | head -n 1)"'
    )


def is_bare(site: Site) -> str:
    """The system without Orchestra"""
    # The story ends after a reboot too, which empties /run.
    site.machine.reboot()
    wait_for_boot(site)
    site.type("sudo true")
    site.bare = traces(site.machine)
    return f"{len(site.bare)} files, processes, links and rules are noted"


def install(site: Site, wheel: Path, options: str = "") -> str:
    """Types the install command, and returns what it prints."""
    return site.type(f"sudo {site.python} {wheel.name}/orchestra install --yes {options}")


def installs(site: Site, options: str = "") -> str:
    """orchestra install"""
    return expect_ready(site, install(site, site.wheel, options))


def expect_ready(site: Site, said: str) -> str:
    """Checks an installation, given what it has printed. Returns a summary. Raises: Failed."""
    expect(not re.search("limited|limitation", said), f"the installation is limited:\n{said}")
    expect(re.search(r"^\S+ +ready: ", said, re.MULTILINE), f"the installation is not ready:\n{said}")
    # After a failed download, the installation would succeed with a copy of the system's Python.
    python = site.machine.run("/opt/orchestra/current/bin/python -VV")
    expect(("conda-forge" in python) == site.can_download_python, f"the node has {python}")
    return (
        f"ready, without a limitation, on {'the locked' if site.can_download_python else 'a copied'} Python"
    )


def runs_compose(site: Site) -> str:
    """orchestra compose up"""
    # This stands in for the pull from a public registry.
    site.type(f"orchestra push postgres.tar {supplies.POSTGRES_IMAGE}")
    site.type(f"orchestra compose up --detach --wait --wait-timeout {site.machine.patience_seconds:.0f}")
    create = f"create table orders as select '{_ITEM}' as item"
    site.type(f"orchestra compose exec -T db psql -U postgres -c {shlex.quote(create)}")
    site.authority = site.type("orchestra certificate root")
    return "PostgreSQL runs, and stores a row"


def expect_page(site: Site, port: int, path: str, text: str) -> None:
    """Asks the machine from the LAN, on port 443 with HTTPS. Raises: Failed unless `text` comes back."""
    url = f"{site.machine.address}:{port}{path}"
    try:
        with closing(http.client.HTTPConnection(_HOST, port)) as connection:
            connection.sock = socket.create_connection((site.machine.address, port), _REQUEST_SECONDS)
            if port == http.client.HTTPS_PORT:
                context = ssl.create_default_context(cadata=site.authority)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=_HOST)
            connection.request("GET", path, headers={"Host": _HOST})
            with connection.getresponse() as answer:
                content = answer.read().decode(errors="replace").strip()
    except (OSError, http.client.HTTPException) as error:
        raise Failed(f"{url} does not answer: {error!r}") from error
    expect(content == text, f"{url} answers with {answer.status}: {content[:300]}")


def serves(site: Site) -> str:
    """A client on the LAN"""
    site.eventually(lambda: expect_page(site, 443, "/cgi-bin/orders", _ITEM))
    site.eventually(lambda: expect_page(site, _PUBLISHED_PORT, "/cgi-bin/orders", _ITEM))
    site.eventually(lambda: expect_page(site, 443, "/cgi-bin/outside", lan.GREETING))
    return "gets the row by HTTPS and at a published port; a pod reaches a server on the LAN by its name"


def reboots(site: Site) -> str:
    """A reboot"""
    site.machine.reboot()
    wait_for_boot(site)
    return "all units have started"


def uninstalls(site: Site) -> str:
    """orchestra uninstall"""
    site.type("sudo orchestra uninstall --yes --delete-data")

    def expect_bare() -> None:
        now = traces(site.machine)
        changes = [f"left: {it}" for it in sorted(now - site.bare - site.changed_by_system)]
        changes += [f"gone: {it}" for it in sorted(site.bare - now - site.changed_by_system)]
        (site.logs / "traces").write_text("\n".join(changes))
        expect(not changes, "\n".join([f"{len(changes)} things differ from before:", *changes[:40]]))

    # systemd removes the cgroups of stopped units a moment later.
    eventually(expect_bare, site.machine.patience_seconds / 20)
    return "the files, settings, processes, mounts, cgroups, links, routes and rules are as before"


def story(
    *,
    before: Sequence[Step] = (),
    installation: Step = installs,
    meanwhile: Sequence[Step] = (),
    throughout: Sequence[Step] = (),
) -> list[Step]:
    """Returns a row's steps.

    `before` prepares the system, `meanwhile` happens while the project runs, and `throughout` checks the
    system after each phase.
    """
    steps = [boots, *before, is_bare, *throughout, installation, runs_compose, serves, *throughout]
    if meanwhile:
        steps += [*meanwhile, serves, *throughout]
    return [*steps, reboots, serves, *throughout, uninstalls, *throughout]
