"""The fleets that this computer has launched. Each has a saved inventory and a context."""

import getpass
import os
import re
import secrets
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import try_lock
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, config_path, load_config
from orchestra.hosts.fleet.inventory.files import Host, Inventory, inventory_text, load_inventory
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import key_of, merged
from orchestra.hosts.fleet.recognizing import at_place, former_places, with_installed_settings
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.services.layout import MASTER
from orchestra.objects.names import dns_subdomain
from orchestra.objects.syntax.documents import read_value
from orchestra.store.persistence.disk import SystemDisk, replace_file

_DEFAULT_NAME: Final = "fleet"
_PEM_END: Final = "-----END CERTIFICATE-----\n"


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
        self._are_words = are_words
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
        if self._are_all_new():
            raise self._other_hosts()

    def _are_all_new(self) -> bool:
        return bool(self.known and self.given) and {*map(key_of, self.known)}.isdisjoint(
            map(key_of, self.given)
        )

    def _other_hosts(self) -> OrchestraError:
        return OrchestraError(
            f'the fleet "{self.name}" has other hosts: add these with `orchestra fleet add`, or name '
            "another fleet with --context NAME"
        )

    async def recognize(self, fleet: Operation, *, are_added: bool) -> None:
        """Surveys the hosts, and tells them by what is installed there.

        A known host that answers at a new address keeps its settings, and its former address is forgotten. A
        host that is new to this computer, and named by a word, keeps the settings that it runs with.
        """
        remotes = list(fleet.remotes)
        for each in remotes:
            each.step("checking")
        await fleet.survey()
        places = former_places([host.name for host in self.hosts], [each.installed.name for each in remotes])
        if places and not await self._is_own_cluster([remotes[at] for at in places]):
            places = {}
        if self._are_all_new() and not places and not are_added:
            raise self._other_hosts()
        for at, remote in enumerate(remotes):
            is_new = at >= len(self.known)
            if at in places:
                remote.note(f"this is {remote.installed.name}, which was at {remotes[places[at]].label}")
                if self._are_words or not is_new:
                    remote.host = at_place(self.hosts[places[at]], remote.host)
            elif at in places.values():
                fleet.remotes.remove(remote)
            elif is_new and self._are_words:
                remote.host = with_installed_settings(remote.host, remote.installed)
        gone = {*places.values()} | places.keys()
        self.known = tuple(host for at, host in enumerate(self.known) if at not in gone)

    async def _is_own_cluster(self, remotes: Sequence[Remote]) -> bool:
        """Whether no master on these hosts has another authority than the context. Names may repeat."""
        trusted = load_config().contexts.get(self.name, Context()).authorities.decode()
        for remote in remotes:
            if MASTER in remote.installed.roles:
                found = await remote.orchestra("cluster", "authority", check=False)
                if (
                    trusted
                    and found.out
                    and {*trusted.split(_PEM_END)[:-1]}.isdisjoint(found.out.split(_PEM_END))
                ):
                    return False
        return True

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
        with open(self._folder / f"{self.name}.lock", "ab") as lock:
            if not try_lock(lock.fileno()):
                raise OrchestraError(f'another command changes the fleet "{self.name}": wait for it')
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

    async def write_context(self, fleet: Operation, *, use: bool) -> str:
        """Names all masters in the context, and makes an administrator for it unless its own is valid.

        It returns the name of the administrator.
        """
        control = fleet.control
        context = load_config().contexts.get(self.name, Context())
        authorities = (await control.ask("cluster", "authority")).encode()
        if not (user := context.token and await control.user_of(context.token)):
            user = _user_name()
            made = read_value((await control.ask("user", "create", user, "--groups=system:masters")).encode())
            context = Context("", context.namespace, token=made["contexts"][user]["token"])
        server = ",".join(each.address for each in (await control.members()).values() if each.address)
        config = load_config()
        contexts = {**config.contexts, self.name: context._replace(server=server, authorities=authorities)}
        save_config(config._replace(current=self.name if use else config.current, contexts=contexts))
        return user


def _user_name() -> str:
    """Returns a new name that says who has launched from which computer, for the day that it is lost."""
    try:
        login = getpass.getuser()
    except (KeyError, OSError):
        # The account has no name, as in some containers.
        login = ""
    words = (
        re.sub("[^a-z0-9]+", "-", each.lower()).strip("-")[:24]
        for each in (login, socket.gethostname().partition(".")[0])
    )
    return "-".join(filter(None, ("fleet", *words, secrets.token_hex(2))))
