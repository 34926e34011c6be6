"""One host during an `orchestra fleet` command: reads what is installed there, and controls its services.

A "fleet" is a set of hosts that Orchestra manages over SSH, and its "inventory" lists them. A host's "roles"
are its services, "master" (control plane) and "agent" (node), and each role's "settings" are the flags in its
configuration file. A "release" is one build of Orchestra; a host may have several, of which one is current.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from dataclasses import field, replace
from posixpath import basename
from typing import Final

from orchestra.base.addresses import API_PORT
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet import checks
from orchestra.hosts.fleet.bundles.releases import CURRENT, PROGRAM, ROOT
from orchestra.hosts.fleet.inventory.files import Host
from orchestra.hosts.fleet.plans import Installed, Settings, settings_of
from orchestra.hosts.fleet.progress import Progress
from orchestra.hosts.fleet.ssh.shell import CommandFailed, Result, Shell, Unreachable
from orchestra.hosts.services.layout import MASTER, ROLES, ServiceLayout
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text

# This file on a host names the release to roll back to, while a change has not passed its health check.
_FALLBACK: Final = f"{ROOT}/fallback"
# For each path, prints the link's target or the file's content, or nothing if it is missing, and then a NUL.
_READ: Final = r"""
for path; do
    if [ -L "$path" ]; then readlink "$path"; elif [ -e "$path" ]; then cat "$path" || exit; fi
    printf '\0'
done"""
# Replaces the file $1 atomically with standard input. It checks the size against $2, to detect a connection
# that broke halfway.
_WRITE: Final = """set -e; mkdir -p "${1%/*}"; umask 077; cat >"$1.new"
[ "$(wc -c <"$1.new")" -eq "$2" ]; sync "$1.new"; mv "$1.new" "$1"
"""
# Runs a command against the host's own master. Root's client configuration is ignored, because its current
# context may point to another cluster.
_ORCHESTRA: Final = f'ORCHESTRA_CONFIG=/dev/null ORCHESTRA_SERVER=127.0.0.1:{API_PORT} exec "$@"'
# Asks the host's master whose token is on standard input. It is not an argument, because ps shows those.
_WHOAMI: Final = f"""set -e; export ORCHESTRA_CONFIG=/dev/null ORCHESTRA_SERVER=127.0.0.1:{API_PORT}
file=$(mktemp); trap 'rm "$file"' EXIT; "$1" cluster authority >"$file" </dev/null
ORCHESTRA_TOKEN=$(cat) ORCHESTRA_CA_FILE=$file "$1" auth whoami -o json"""
_POLL_S: Final = 0.5
# The extra time that a command gets, so that it can report its own timeout.
_SLACK_S: Final = 60.0


def settings_path(role: str) -> str:
    """Returns the path of a role's configuration file on a host."""
    return ServiceLayout(role).config.as_posix()


async def until(why_not: Callable[[], Awaitable[str]], seconds: float) -> None:
    """Polls `why_not`, which returns what is still wrong, until it returns "".

    Raises: OrchestraError with the last reason, after `seconds`.
    """
    now = asyncio.get_running_loop().time
    end = now() + seconds
    while why := await why_not():
        if now() > end:
            raise OrchestraError(f"{why} after {seconds:g}s")
        await asyncio.sleep(_POLL_S)


@dataclass(eq=False)
class Remote:
    """A host that a command works on over SSH, with what is known about it.

    All methods raise OrchestraError.
    """

    # The host's entry in the inventory.
    host: Host
    shell: Shell
    progress: Progress
    # The time limit of each step, from --timeout.
    seconds: float
    # The machine's facts, and Orchestra's installation on it. Both are empty until `inspect` has run.
    facts: MachineFacts = field(default_factory=MachineFacts)
    installed: Installed = field(default_factory=Installed)
    # Why the command has given up on this host, or "" if it has not.
    failure: str = ""

    @property
    def label(self) -> str:
        """The host as the user named it, for messages."""
        return f"{self.host.target}:{self.host.port}" if self.host.port else self.host.target

    @property
    def name(self) -> str:
        """The name of the host's node and of its master."""
        return self.host.name or self.label

    @property
    def address(self) -> str:
        """The address at which the other hosts reach this one.

        That is the inventory's if it has one, else the one that the master advertises if the machine still
        has it, else the detected one.
        """
        kept = "" if self.facts.lacks_address(self.installed.address) else self.installed.address
        return self.host.address or kept or self.facts.address

    @property
    def has_moved(self) -> bool:
        """Whether the host's master advertises an address that the machine no longer has."""
        former = self.installed.address
        return (
            self.installed.has_joined(MASTER) and self.facts.lacks_address(former) and former != self.address
        )

    def wanted(self, role: str) -> Settings:
        """Returns the settings that the inventory gives one of the host's roles."""
        return settings_of(role, self.host, self.address)

    def wanted_addresses(self) -> Settings:
        """Returns those of the master's wanted settings that depend on the host's address."""
        return {flag: self.wanted(MASTER)[flag] for flag in ("listen", "advertise", "peer-listen")}

    def step(self, text: str) -> None:
        """Shows the step that this host is at."""
        self.progress.step(self.label, text)

    def note(self, text: str) -> None:
        """Prints a text about this host that stays on the screen."""
        self.progress.note(self.label, text)

    async def survey(self) -> None:
        """Reads the machine's facts and what is installed, and fills in a missing name and missing roles."""
        self.facts = await checks.gather(self.shell)
        found = await self.shell.run(_READ, CURRENT, _FALLBACK, *map(settings_path, ROLES))
        texts = found.out.split("\0")
        release, fallback = (basename(text.strip()) for text in texts[:2])
        settings = {role: _settings(role, text) for role, text in zip(ROLES, texts[2:], strict=False) if text}
        self.installed = Installed(release, fallback, settings)
        name = self.host.name or self.installed.name or self.facts.hostname.split(".")[0].lower()
        self.host = replace(self.host, name=name, roles=self.host.roles or frozenset(settings))

    async def orchestra(
        self, *words: str, stdin: bytes = b"", check: bool = True, seconds: float = 0
    ) -> Result:
        """Runs the host's `orchestra` command as root, whom the local master trusts without credentials."""
        return await self.shell.run(
            _ORCHESTRA, PROGRAM, *words, stdin=stdin, check=check, seconds=seconds or self.seconds + _SLACK_S
        )

    async def user_of(self, token: str) -> str:
        """Returns the user that a token belongs to, or "" if the host's master rejects the token."""
        found = await self.shell.run(
            _WHOAMI, PROGRAM, stdin=token.encode(), check=False, seconds=self.seconds
        )
        if found.code and "(Unauthorized)" not in found.err:
            raise CommandFailed(self.host, found)
        return "" if found.code else str(json.loads(found.out)["status"]["userInfo"]["username"])

    async def configure(self, role: str, settings: Settings) -> None:
        """Writes a role's configuration file. It is sent on standard input, as it may hold a join token."""
        head = "# `orchestra fleet up` writes this file: change the inventory instead.\n"
        await self._write(settings_path(role), head + yaml_text(dict(settings)))
        self.installed = replace(self.installed, settings={**self.installed.settings, role: settings})

    async def set_fallback(self, release: str) -> None:
        """Records on the host which release to roll back to, or clears the record if `release` is empty.

        The next command reads it if this one is interrupted.
        """
        if release:
            await self._write(_FALLBACK, release)
        else:
            await self.shell.run('rm -f "$1"', _FALLBACK)
        self.installed = replace(self.installed, fallback=release)

    async def _write(self, path: str, text: str) -> None:
        await self.shell.run(_WRITE, path, str(len(text.encode())), stdin=text.encode())

    async def restart(self, role: str) -> str:
        """Installs a role's service from the current release, and restarts it.

        Returns a sentence for the user that names the init system which keeps the service running.
        """
        installation = await self.orchestra("service", "install", role, "--program", PROGRAM)
        await self.orchestra("service", "restart", role, f"--timeout={self.seconds:g}s")
        return installation.out.strip()

    async def pid(self, role: str) -> str:
        """Returns the process id of the master or the agent, or "" if it does not run."""
        found = await self.orchestra("service", "status", role, "--pid", check=False)
        return "" if found.code else found.out.strip()

    async def reboot(self) -> None:
        """Reboots the machine, and returns when it is back."""
        before = self.facts.boot_id
        self.step("rebooting")
        # The connection may close before the command answers. A new boot id shows that it has worked.
        with contextlib.suppress(Unreachable):
            await self.shell.run("reboot")

        async def why_not() -> str:
            try:
                await self.survey()
            except OrchestraError as error:
                return f"it is not back ({error})"
            return "it has not rebooted" if self.facts.boot_id == before else ""

        await until(why_not, self.seconds)


def _settings(role: str, text: str) -> Settings:
    try:
        found = read_value(text.encode())
    except Unreadable as problem:
        raise OrchestraError(f"{settings_path(role)}:{problem.line}: is not valid YAML: fix it") from None
    if not isinstance(found, dict):
        raise OrchestraError(f"{settings_path(role)}: must have a line FLAG: VALUE for each setting")
    return found
