"""The fleets that this computer has launched. Each has a saved inventory and a context."""

import fcntl
import os
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, config_path, load_config
from orchestra.hosts.fleet.inventory.files import Host, Inventory, inventory_text, load_inventory
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import key_of, merged
from orchestra.objects.names import dns_subdomain
from orchestra.objects.syntax.documents import read_value
from orchestra.store.persistence.disk import SystemDisk, replace_file

_DEFAULT_NAME: Final = "fleet"


class SavedFleet:
    """The fleet that a command means: the one that is named, else the current one.

    `known` are its saved hosts, `given` are those that the command names, and `hosts` are both merged.
    `are_words` says that the given hosts come from the command line and not from a file. A wrong name, or a
    fleet without hosts, raises UsageError.
    """

    def __init__(self, name: str, given: Inventory, *, are_words: bool) -> None:
        self._folder = Path(config_path(os.environ)).parent / "fleets"
        self.name = name or given.name or self._current()
        if wrong := dns_subdomain(self.name):
            raise UsageError(f'the fleet\'s name "{self.name}" is not valid: {wrong}')
        self._path = self._folder / f"{self.name}.yaml"
        self.known = load_inventory(self._path).hosts if self._path.exists() else ()
        self.given = given.hosts
        self.hosts = merged(self.known, given.hosts, are_words=are_words)
        if not self.hosts:
            raise UsageError(
                f'this computer knows no fleet "{self.name}": name its inventory with -f, or launch one: '
                "orchestra fleet up USER@HOST..."
            )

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

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keeps other commands from changing the fleet during the block."""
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
        """Saves the inventory. Without hosts, it forgets the fleet and its context."""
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
