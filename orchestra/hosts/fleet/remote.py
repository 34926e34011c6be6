"""One host during an `orchestra fleet` command: reads what is installed there, and controls its services."""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from posixpath import basename
from typing import Final

from orchestra.base.addresses import API_PORT
from orchestra.base.errors import OrchestraError
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet import edits, preflight
from orchestra.hosts.fleet.bundles.releases import CURRENT, PREVIOUS, PROGRAM, ROOT
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.labels import labels_of
from orchestra.hosts.fleet.plans import (
    FOLLOW_ADDRESS,
    Installation,
    Place,
    Settings,
    given_public_host,
    settings_across_sites,
)
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.ssh.shell import CommandFailed, RemoteShell, ScriptResult, Unreachable
from orchestra.hosts.services.layout import AGENT, FIREWALL_RECORD, MASTER, ROLES, ServiceLayout
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable

# This file exists on a host from the start of an upgrade or reconfiguration until the restarted services are
# healthy. It names the release to roll back to.
_FALLBACK_FILE: Final = f"{ROOT}/fallback"
# Has `Installation.detected_address`, a comma, and `Installation.mesh_address`. One LAN needs no such file.
ADDRESSES_FILE: Final = f"{ROOT}/addresses"
# The `SettingsRecord` of each role, as JSON.
RECORD_FILES: Final = {role: f"{ROOT}/{role}-settings" for role in ROLES}
# For each path, prints the link's target or the file's content, or nothing if it is missing, and then a NUL.
_READ_SCRIPT: Final = r"""
for path; do
    if [ -L "$path" ]; then readlink "$path"; elif [ -e "$path" ]; then cat "$path" || exit; fi
    printf '\0'
done"""
# Replaces the file $1 atomically with standard input. It checks the size against $2, to detect a connection
# that broke halfway.
_WRITE_SCRIPT: Final = """set -e; mkdir -p "${1%/*}"; umask 077; cat >"$1.new"
[ "$(wc -c <"$1.new")" -eq "$2" ]; sync "$1.new"; mv "$1.new" "$1"
"""
# Runs a command against the host's own master. ORCHESTRA_CONFIG is set to /dev/null because the root user's
# file may select another cluster.
_ORCHESTRA_SCRIPT: Final = f'ORCHESTRA_CONFIG=/dev/null ORCHESTRA_SERVER=127.0.0.1:{API_PORT} exec "$@"'
# A part of the error with which a master refuses a caller without credentials at its TCP port.
_NOT_THE_OWNER: Final = "may call without credentials"
# Asks the host's master which user a token belongs to. `cluster authority` prints the cluster's CA
# certificates. The token comes on standard input, because ps would show an argument.
_WHOAMI_SCRIPT: Final = f"""set -e; export ORCHESTRA_CONFIG=/dev/null ORCHESTRA_SERVER=127.0.0.1:{API_PORT}
file=$(mktemp); trap 'rm "$file"' EXIT; "$1" cluster authority >"$file" </dev/null
ORCHESTRA_TOKEN=$(cat) ORCHESTRA_CA_FILE=$file "$1" auth whoami -o json"""
# The first line of a configuration file. It begins with GENERATED_MARK, unlike a file that a user has
# written.
GENERATED_MARK: Final = "# `orchestra "
_INVENTORY_HEAD: Final = f"{GENERATED_MARK}fleet up` wrote this file, and keeps the flags that you add.\n"
LOCAL_HEAD: Final = f"{GENERATED_MARK}install` wrote this file, and keeps the flags that you add.\n"
_POLL_SECONDS: Final = 0.5
# A command on the host gets this much more time than its own --timeout, so that it can report that timeout.
_EXTRA_SECONDS: Final = 60.0


def settings_path(role: str) -> str:
    """Returns the path of a role's configuration file on a host."""
    return ServiceLayout(role).config.as_posix()


async def poll_until_ok(why_not: Callable[[], Awaitable[str]], seconds: float) -> None:
    """Polls `why_not`, which returns what is still wrong, until it returns "".

    Raises: OrchestraError with the last reason, after `seconds`.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while why := await why_not():
        if now() > deadline:
            raise OrchestraError(f"{why} after {seconds:g}s")
        await asyncio.sleep(_POLL_SECONDS)


@dataclass(eq=False)
class RemoteHost:
    """A host that an `orchestra fleet` command works on over SSH, with what is known about it.

    All methods raise OrchestraError.
    """

    # The host's entry in the inventory.
    host: InventoryHost
    shell: RemoteShell
    progress: FleetProgress
    # The time limit of each step, from --timeout.
    timeout_seconds: float
    # What is known about the machine, such as its host name and addresses, and about Orchestra's installation
    # on it. Both are empty until `inspect` has run.
    facts: MachineFacts = field(default_factory=MachineFacts)
    installed: Installation = field(default_factory=Installation)
    # The text of FIREWALL_RECORD, or "" if the fleet does not manage the host's firewall.
    firewall_record: str = ""
    # How the host is connected to the others. Only `fleet up` and `fleet add` find that out.
    place: Place = field(default_factory=Place)
    # Why the `orchestra fleet` command has given up on this host, or "" if it has not.
    failure: str = ""
    # Whether this command has changed the services' variables, which they read only when they start.
    has_new_variables: bool = False
    # Whether the host is uninstalled except for its releases, which `removal.finish` deletes.
    has_releases_to_remove: bool = False
    # Whether the backups rely on the host's own restic, of another version, and it could get no other.
    relies_on_other_restic: bool = False
    # Whether `host` comes from an inventory file that this command has read.
    is_from_inventory: bool = False
    # The host's entry as this computer has saved it, unless that is only a copy of the host's own files.
    saved_host: InventoryHost | None = None
    # The flags of each role that the command line sets. They count as edits.
    requested_flags: Mapping[str, Collection[str]] = field(default_factory=dict)
    # The text of each role's configuration file, and its record if the host has one.
    _texts: dict[str, str] = field(default_factory=dict)
    _records: dict[str, edits.SettingsRecord] = field(default_factory=dict)

    @property
    def display_name(self) -> str:
        """The host as the user named it, for messages."""
        return f"{self.host.target}:{self.host.port}" if self.host.port else self.host.target

    @property
    def name(self) -> str:
        """The host's name in the cluster: that of its Node object, and of its master if it runs one."""
        return self.host.name or self.display_name

    @property
    def own_address(self) -> str:
        """The address at which the hosts of its own site reach this one.

        It is the first of these that is known:

        1. The address in the host's inventory entry.
        2. The address that the host's master is configured to advertise (`installed.address`). It is skipped
           if it is certainly not the machine's any more, for example after DHCP has assigned another, or if
           it is meant for other sites.
        3. The address that `inspect` has detected on the machine (`facts.address`).
        """
        advertised = self.installed.address
        for_other_sites = (self.installed.mesh_address, self.public_host, self._installed_public_host)
        if self.facts.lacks_address(advertised) or advertised in for_other_sites:
            advertised = ""
        return self.host.address or advertised or self.facts.address

    @property
    def address(self) -> str:
        """The address that the host's master is to advertise."""
        installed = self.installed
        if installed.mesh_address:
            return installed.mesh_address
        is_public = installed.address and installed.address in (self.public_host, self._installed_public_host)
        kept = self.public_host if is_public else ""
        return self.host.address or self.place.master_address or kept or self.own_address

    @property
    def public_host(self) -> str:
        """The public IP address or DNS name that NAT maps to the machine, or "" if none is known."""
        return given_public_host(self.host.agent) or self.installed.detected_address

    @property
    def _installed_public_host(self) -> str:
        return given_public_host(self.installed.settings.get(AGENT, {}))

    @property
    def is_member(self) -> bool:
        """Whether the host's agent takes part in a mesh between sites, if the cluster has one."""
        return MachinePurpose(self.host.roles, flags={AGENT: self.host.agent}).has_pod_network

    @property
    def site_label(self) -> str:
        """The site that the inventory gives the host, or ""."""
        return labels_of(self.host).get(SITE_LABEL, "")

    @property
    def has_moved(self) -> bool:
        """Whether the host's master advertises an IP address at which the other hosts cannot reach it.

        The machine has lost that address, has another public one, or has to be reached through the mesh. It
        is false for a master that has not joined the cluster yet.
        """
        installed = self.installed
        former = installed.address
        is_outdated = self.facts.lacks_address(former) or former == self._installed_public_host
        return (
            installed.has_joined(MASTER)
            and former != self.address
            and (is_outdated or bool(installed.mesh_address))
        )

    def desired_settings(self, role: str) -> Settings:
        """Returns the settings that the inventory gives one of the host's roles, with the owner's edits."""
        return edits.with_edits(self._generated(role), self.edits_of(role))

    def _generated(self, role: str) -> Settings:
        return settings_across_sites(role, self.host, self.address, self.installed)

    def _record(self, role: str) -> edits.SettingsRecord:
        """Returns the role's record. Releases up to 0.7.0 wrote none, so then it is reconstructed."""
        if role in self._records:
            return self._records[role]
        installed = self.installed
        host = self.saved_host or replace(self.host, address="", master={}, agent={})
        generated = dict(settings_across_sites(role, host, installed.address, installed))
        if self.saved_host is None:
            derived = installed.settings[role].keys() & {"address", "local-master", FOLLOW_ADDRESS}
            generated.update((flag, installed.settings[role][flag]) for flag in derived)
        return edits.SettingsRecord(generated)

    def edits_of(self, role: str) -> Settings:
        """Returns the owner's edits of a role's configuration file."""
        generated = self._generated(role)
        requested = {flag: generated.get(flag) for flag in self.requested_flags.get(role, ())}
        if role not in self.installed.settings:
            return requested
        installed = self.installed.settings[role]
        kept = edits.kept_edits(
            self._record(role), installed, generated, is_from_inventory=self.is_from_inventory
        )
        return {**kept, **requested}

    def conflicting_edits(self, role: str) -> list[str]:
        """Returns the flags of an installed role that both the owner and the inventory file have changed."""
        if not self.is_from_inventory:
            return []
        return edits.conflicts(self._record(role), self.edits_of(role), self._generated(role))

    def moved_master_settings(self) -> Settings:
        """Returns the master's installed settings, with only the changes that its new address needs."""
        desired = self.desired_settings(MASTER)
        settings = {**self.installed.settings[MASTER]}
        settings.update((flag, desired[flag]) for flag in ("listen", "advertise", "peer-listen"))
        if self.installed.mesh_address:
            settings.pop(FOLLOW_ADDRESS, None)
        return settings

    async def record_addresses(self, mesh_address: str = "") -> None:
        """Records the detected public address on the host, and the master's mesh address if one is given.

        Later commands, also from other computers, can then tell these addresses from the machine's own.
        """
        before = self.installed
        after = replace(
            before,
            detected_address=self.place.detected_address,
            mesh_address=mesh_address or before.mesh_address,
        )
        if after != before:
            await self.write_file(ADDRESSES_FILE, f"{after.detected_address},{after.mesh_address}")
            self.installed = after

    def show_step(self, text: str) -> None:
        """Shows the step that this host is at."""
        self.progress.show_step(self.display_name, text)

    def show_note(self, text: str) -> None:
        """Prints a text about this host that stays on the screen."""
        self.progress.show_note(self.display_name, text)

    async def inspect(self) -> None:
        """Reads `facts` and `installed` from the machine.

        If the inventory entry `host` has no name or no roles, they are taken from the machine too.
        """
        self.facts = await preflight.gather_facts(self.shell, self.host)
        paths = (CURRENT, _FALLBACK_FILE, ADDRESSES_FILE, *map(settings_path, ROLES), *RECORD_FILES.values())
        result = await self.shell.run(_READ_SCRIPT, FIREWALL_RECORD, *paths)
        self.firewall_record, *texts = result.out.split("\0")
        release, fallback = (basename(text.strip()) for text in texts[:2])
        self._texts = {role: text for role, text in zip(ROLES, texts[3:], strict=False) if text}
        records = zip(ROLES, texts[3 + len(ROLES) :], strict=False)
        self._records = {role: parse_record(role, text) for role, text in records if text}
        settings = {role: _parse_settings(role, text) for role, text in self._texts.items()}
        detected_address, _, mesh_address = texts[2].strip().partition(",")
        self.installed = Installation(release, fallback, settings, detected_address, mesh_address)
        name = self.host.name or self.installed.name or self.facts.hostname.split(".")[0].lower()
        self.host = replace(self.host, name=name, roles=self.host.roles or frozenset(settings))

    async def run_orchestra(
        self, *arguments: str, stdin: bytes = b"", check: bool = True, seconds: float = 0
    ) -> ScriptResult:
        """Runs the host's `orchestra` command as root, whom the local master trusts without credentials.

        `seconds` is the time limit. With 0, it is a little more than `timeout_seconds`. With `check`, a
        nonzero exit code raises CommandFailed.
        """
        seconds = seconds or self.timeout_seconds + _EXTRA_SECONDS
        run = partial(self.shell.run, _ORCHESTRA_SCRIPT, stdin=stdin, check=False, seconds=seconds)
        result = await run(PROGRAM, *arguments)
        if result.code and self.installed.fallback and _NOT_THE_OWNER in result.err:
            # An interrupted rollback has left the newer master running, which refuses the command of 0.7.0.
            result = await run(f"{PREVIOUS}/bin/orchestra", *arguments)
        if check and result.code:
            raise CommandFailed(self.host, result)
        return result

    async def user_of_token(self, token: str) -> str:
        """Returns the user that a token belongs to, or "" if the host's master rejects the token."""
        result = await self.shell.run(
            _WHOAMI_SCRIPT, PROGRAM, stdin=token.encode(), check=False, seconds=self.timeout_seconds
        )
        if result.code and "(Unauthorized)" not in result.err:
            raise CommandFailed(self.host, result)
        return "" if result.code else str(json.loads(result.out)["status"]["userInfo"]["username"])

    async def configure(self, role: str, settings: Settings) -> None:
        """Writes a role's configuration file. It is sent on standard input, as it may hold a join token."""
        head = LOCAL_HEAD if self.host.is_local else _INVENTORY_HEAD
        text = self._texts.get(role, "")
        if text.startswith(GENERATED_MARK):
            text = text.partition("\n")[2]
        text = head + edits.changed_text(text, self.installed.settings.get(role, {}), settings)
        await self.write_file(settings_path(role), text)
        self._texts[role] = text
        await self.record_settings(role, settings)
        self.installed = replace(self.installed, settings={**self.installed.settings, role: settings})

    async def record_settings(self, role: str, written: Settings) -> None:
        """Records which of the settings in a role's configuration file are not the owner's edits."""
        record = edits.record_of(written, self.edits_of(role), self._generated(role))
        if record != self._records.get(role):
            await self.write_file(RECORD_FILES[role], json.dumps(asdict(record)))
            self._records[role] = record

    async def set_fallback(self, release: str) -> None:
        """Records on the host which release to roll back to, or clears the record if `release` is empty.

        If this `orchestra fleet` command is interrupted, a later one can still roll back.
        """
        if release:
            await self.write_file(_FALLBACK_FILE, release)
        else:
            await self.shell.run('rm -f "$1"', _FALLBACK_FILE)
        self.installed = replace(self.installed, fallback=release)

    async def write_file(self, path: str, text: str) -> None:
        """Replaces a file on the host atomically. Only root can read it."""
        await self.shell.run(_WRITE_SCRIPT, path, str(len(text.encode())), stdin=text.encode())

    async def restart(self, role: str) -> str:
        """Installs a role's service from the current release, and restarts it.

        Returns a sentence for the user that names the init system which keeps the service running.
        """
        installation = await self.run_orchestra("service", "install", role, "--program", PROGRAM)
        await self.run_orchestra("service", "restart", role, f"--timeout={self.timeout_seconds:g}s")
        return installation.out.strip()

    async def pid(self, role: str) -> str:
        """Returns the process id of the master or the agent, or "" if it does not run."""
        result = await self.run_orchestra("service", "status", role, "--pid", check=False)
        return "" if result.code else result.out.strip()

    async def reboot(self) -> None:
        """Reboots the machine, and returns when it is back."""
        before = self.facts.boot_id
        self.show_step("rebooting")
        # The connection may close before the command answers. A new boot id shows that it has worked.
        with contextlib.suppress(Unreachable):
            await self.shell.run("reboot")

        async def why_not() -> str:
            try:
                await self.inspect()
            except OrchestraError as error:
                return f"it is not back ({error})"
            return "it has not rebooted" if self.facts.boot_id == before else ""

        await poll_until_ok(why_not, self.timeout_seconds)


def parse_record(role: str, text: str) -> edits.SettingsRecord:
    """Parses the content of one of RECORD_FILES. Raises: OrchestraError."""
    with contextlib.suppress(ValueError, TypeError, RecursionError):
        record = edits.SettingsRecord(**json.loads(text))
        flags = record.copied_edits
        is_list_of_flags = isinstance(flags, list | tuple) and all(isinstance(each, str) for each in flags)
        if isinstance(record.generated, dict) and is_list_of_flags:
            return record
    raise OrchestraError(
        f"{RECORD_FILES[role]}: is damaged: delete it. It only tells which lines of {settings_path(role)} "
        "are your own edits, and the next command works that out again"
    )


def _parse_settings(role: str, text: str) -> Settings:
    try:
        result = read_value(text.encode())
    except Unreadable as problem:
        raise OrchestraError(f"{settings_path(role)}:{problem.line}: is not valid YAML: fix it") from None
    if not isinstance(result, dict):
        raise OrchestraError(f"{settings_path(role)}: must have a line FLAG: VALUE for each setting")
    return result
