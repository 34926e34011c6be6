"""The fleets that this computer has launched: each has a saved inventory and a context."""

import fcntl
import getpass
import os
import secrets
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli import agent, master_flags
from orchestra.cli.config import save_config
from orchestra.cli.flag_sources import check_values
from orchestra.cli.session import Session
from orchestra.client.contexts import Context, config_path, load_config
from orchestra.hosts.fleet.inventory.files import Host, Inventory, inventory_text, load_inventory, parse_hosts
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import OWN_FLAGS, key_of, merged
from orchestra.hosts.fleet.progress import Progress
from orchestra.hosts.fleet.ssh.shell import Ssh
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.names import dns_subdomain
from orchestra.objects.syntax.documents import read_value
from orchestra.store.persistence.disk import SystemDisk, replace_file

_DEFAULT_NAME: Final = "fleet"


class SavedFleet:
    """The fleet that a command means. known: its saved hosts. hosts: those, with the given ones.

    Raises: OrchestraError.
    """

    def __init__(self, session: Session, words: Sequence[str] = (), roles: Sequence[str] = ()) -> None:
        self._session, options = session, session.options
        if options.filename and words:
            raise UsageError("name the hosts in the file of -f or as words, not both")
        if options.timeout <= 0:
            raise UsageError("--timeout must be more than 0, such as 5m")
        if options.filename:
            given = load_inventory(Path(options.filename))
        else:
            hosts = parse_hosts(words) if words else ()
            given = Inventory("", tuple(replace(host, roles=frozenset(roles)) for host in hosts))
        self._folder = Path(config_path(os.environ)).parent / "fleets"
        self.name = options.context or given.name or self._current()
        if wrong := dns_subdomain(self.name):
            raise UsageError(f'the fleet\'s name "{self.name}" is not valid: {wrong}')
        self._path = self._folder / f"{self.name}.yaml"
        self.known = load_inventory(self._path).hosts if self._path.exists() else ()
        self.given = given.hosts
        self.hosts = merged(self.known, given.hosts, are_words=bool(words))
        if not self.hosts:
            raise UsageError(
                f'this computer knows no fleet "{self.name}": name its inventory with -f, or launch one: '
                "orchestra fleet up USER@HOST..."
            )
        for host in given.hosts:
            _check_settings(host)

    def _current(self) -> str:
        current = load_config().current
        return current if (self._folder / f"{current}.yaml").exists() else _DEFAULT_NAME

    def check_is_same(self) -> None:
        """Refuses hosts that have nothing in common with the fleet of this name."""
        if self.known and self.given and {*map(key_of, self.known)}.isdisjoint(map(key_of, self.given)):
            raise OrchestraError(
                f'the fleet "{self.name}" has other hosts: add these with `orchestra fleet add`, or name '
                "another fleet with --context NAME"
            )

    def check_context_is_free(self) -> None:
        """Refuses to replace the credentials of another cluster."""
        if not self.known and self.name in load_config().contexts:
            raise OrchestraError(
                f'another context is named "{self.name}": name this fleet with --context NAME'
            )

    @asynccontextmanager
    async def operation(self, *, changes: bool = True) -> AsyncIterator[Operation]:
        """Connections to the hosts. Only one command at a time changes a fleet."""
        options, progress = self._session.options, Progress(self._session.out)

        def password(prompt: str) -> str:
            with progress.paused():
                return getpass.getpass(prompt)

        piped = sys.stdin.readline().rstrip("\r\n") if options.sudo_password_stdin else ""
        ask = (lambda _: piped) if piped else password if os.isatty(0) else None
        with self._locked() if changes else nullcontext():
            async with Ssh(options.ssh_config, ask) as ssh:
                yield Operation(self.hosts, ssh, progress, options.timeout)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with open(self._folder / f"{self.name}.lock", "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise OrchestraError(
                    f'another command changes the fleet "{self.name}": wait for it'
                ) from None
            yield

    def save(self, hosts: Sequence[Host]) -> None:
        """Without hosts, the fleet and its context are forgotten."""
        if hosts:
            replace_file(
                SystemDisk(), self._path, inventory_text(Inventory(self.name, tuple(hosts))).encode()
            )
        elif self._path.exists():
            config = load_config()
            contexts = {name: each for name, each in config.contexts.items() if name != self.name}
            current = "" if config.current == self.name else config.current
            save_config(config._replace(current=current, contexts=contexts))
            self._path.unlink()

    async def write_context(self, fleet: Operation, *, use: bool) -> None:
        """Names all masters in the context. Makes an administrator for it unless it has one."""
        control = fleet.control
        context = load_config().contexts.get(self.name, Context())
        authorities = (await control.ask("cluster", "authority")).encode()
        if context.authorities != authorities:
            user = f"fleet-{secrets.token_hex(4)}"
            made = read_value((await control.ask("user", "create", user, "--groups=system:masters")).encode())
            context = Context("", context.namespace, authorities, token=made["contexts"][user]["token"])
        server = ",".join(each.address for each in (await control.members()).values() if each.address)
        config = load_config()
        contexts = {**config.contexts, self.name: context._replace(server=server)}
        save_config(config._replace(current=self.name if use else config.current, contexts=contexts))


def _check_settings(host: Host) -> None:
    for role, settings, flags in (
        (MASTER, host.master, master_flags.FLAGS),
        (AGENT, host.agent, agent.FLAGS),
    ):
        where = f"the {role} of {host.target}"
        check_values(flags, settings, where)
        if own := [flag for flag in OWN_FLAGS[role] if flag in settings]:
            raise UsageError(f'{where}: a fleet decides "{own[0]}" itself: take it out of the inventory')
        if not str(settings.get("data-dir", "/")).startswith("/"):
            raise UsageError(f'{where}: "data-dir" must begin with /')
