"""What the user's computer stores about each fleet.

The inventory is saved in `fleets/NAME.yaml` beside the client configuration, so that later commands need not
name the hosts. The client configuration also gets a context of that name, with the addresses of the masters,
the cluster's CA certificates ("authorities") and an administrator's token.
"""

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
from orchestra.hosts.fleet.context_addresses import context_addresses
from orchestra.hosts.fleet.inventory.files import inventory_text, load_inventory
from orchestra.hosts.fleet.inventory.hosts import Inventory, InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import context_server, merge_hosts, target_and_port
from orchestra.hosts.fleet.recognizing import find_moved_hosts, with_installed_settings, with_ssh_target
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import MASTER
from orchestra.objects.names import dns_subdomain
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.syntax.documents import read_value
from orchestra.store.persistence.disk import SystemDisk, replace_file

_DEFAULT_NAME: Final = "fleet"
_PEM_END: Final = "-----END CERTIFICATE-----\n"


def fleets_folder() -> Path:
    """Returns the folder with the current user's saved inventories."""
    return Path(config_path(os.environ)).parent / "fleets"


class SavedFleet:
    """The fleet that a command works on: the one that the user has named, or else the current context's.

    `known` are its saved hosts, `given` are those that the command names, and `hosts` are both merged.
    `from_arguments` says that the given hosts come from the command line and not from an inventory file. An
    invalid name, or a fleet without hosts, raises UsageError.
    """

    def __init__(self, name: str, given: Inventory, *, from_arguments: bool) -> None:
        self._folder = fleets_folder()
        self.name = name or given.name or self._current_name()
        if problem := dns_subdomain(self.name):
            raise UsageError(f'the fleet\'s name "{self.name}" is not valid: {problem}')
        self._path = self._folder / f"{self.name}.yaml"
        self.known = load_inventory(self._path).hosts if self._path.exists() else ()
        self.given = given.hosts
        self._from_arguments = from_arguments
        self.hosts = merge_hosts(self.known, given.hosts, from_arguments=from_arguments)
        if not self.hosts:
            raise UsageError(
                f'this computer knows no fleet "{self.name}": name its inventory with -f, or launch one: '
                "orchestra fleet up USER@HOST..."
            )

    def _current_name(self) -> str:
        current = load_config().current
        return current if (self._folder / f"{current}.yaml").exists() else _DEFAULT_NAME

    def check_is_same(self) -> None:
        """Raises OrchestraError if the command names hosts, and the saved fleet has none of them."""
        if self._are_all_new():
            raise self._other_hosts_error()

    def check_file_is_complete(self) -> None:
        """Raises UsageError if a command for all hosts would change some that its inventory file lacks."""
        others = [each.target for each in self.known if not self._is_in_file(each)]
        if self.given and others:
            raise UsageError(
                f'the fleet "{self.name}" also has {abbreviate_names(others)}, which the file lacks: name '
                "the hosts, or leave out -f for all of them"
            )

    def _are_all_new(self) -> bool:
        if not (self.known and self.given):
            return False
        return {*map(target_and_port, self.known)}.isdisjoint(map(target_and_port, self.given))

    def _other_hosts_error(self) -> OrchestraError:
        return OrchestraError(
            f'the fleet "{self.name}" has other hosts: add these with `orchestra fleet add`, or name '
            "another fleet with --context NAME"
        )

    async def recognize(self, fleet: FleetOperation, *, are_added: bool) -> None:
        """Inspects the hosts, and recognizes each by the node name in its Orchestra installation.

        A saved host that answers at a new address keeps its settings, and its former address is forgotten.
        The command line gives only a host's address. So for a host that it names and that is not saved, the
        settings are read from the Orchestra installation on that host, if there is one.

        `are_added` is set by `fleet add`, for which it is normal that all given hosts are new.
        """
        remotes = list(fleet.remotes)
        for each in remotes:
            each.show_step("checking")
        await fleet.inspect()
        # `remotes` and `self.hosts` are in the same order.
        moved = find_moved_hosts(
            [host.name for host in self.hosts], [each.installed.name for each in remotes]
        )
        if moved and not await self._is_own_cluster([remotes[index] for index in moved]):
            moved = {}
        if self._are_all_new() and not moved and not are_added:
            raise self._other_hosts_error()
        for index, remote in enumerate(remotes):
            # In `hosts`, the saved hosts come first.
            is_new = index >= len(self.known)
            remote.is_from_inventory = self._is_in_file(remote.host)
            former = moved.get(index, index)
            if former < len(self.known) and not remote.host.is_local:
                remote.saved_host = self.known[former]
            if index in moved:
                remote.show_note(
                    f"this is {remote.installed.name}, which was at {remotes[moved[index]].display_name}"
                )
                # Keep the saved settings, unless an inventory file gives settings for the new address.
                if self._from_arguments or not is_new:
                    remote.host = with_ssh_target(self.hosts[moved[index]], reached_as=remote.host)
            elif index in moved.values():
                fleet.remotes.remove(remote)
            elif (is_new and self._from_arguments) or self._has_settings_in_its_files(remote.host):
                remote.host = with_installed_settings(remote.host, remote.installed)
        # A saved entry is outdated if its node has moved away, or another node now answers at its address.
        moved_from_or_to = {*moved.values()} | moved.keys()
        self.known = tuple(host for index, host in enumerate(self.known) if index not in moved_from_or_to)

    def _has_settings_in_its_files(self, host: InventoryHost) -> bool:
        """Whether the host's configuration files take precedence over its saved settings.

        They do on the machine of `orchestra install`, whose user edits those files and keeps no inventory.
        """
        return host.is_local and not self._is_in_file(host)

    def _is_in_file(self, host: InventoryHost) -> bool:
        return not self._from_arguments and target_and_port(host) in map(target_and_port, self.given)

    async def _is_own_cluster(self, remotes: Sequence[RemoteHost]) -> bool:
        """Returns False if a master among these hosts has none of the CA certificates in the fleet's context.

        Such a master belongs to another cluster, which happens to use the same node names.
        """
        trusted = load_config().contexts.get(self.name, Context()).authorities.decode()
        for remote in remotes:
            if MASTER in remote.installed.roles:
                result = await remote.run_orchestra("cluster", "authority", check=False)
                if (
                    trusted
                    and result.out
                    and {*trusted.split(_PEM_END)[:-1]}.isdisjoint(result.out.split(_PEM_END))
                ):
                    return False
        return True

    def check_context_is_free(self) -> None:
        """Raises OrchestraError if a new fleet would overwrite another cluster's context of the same name."""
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

    def save(self, hosts: Sequence[InventoryHost]) -> None:
        """Saves the inventory. Without hosts, it forgets the fleet and its context."""
        if hosts:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_file(
                SystemDisk(), self._path, inventory_text(Inventory(self.name, tuple(hosts))).encode()
            )
        elif self._path.exists():
            config = load_config()
            contexts = {name: each for name, each in config.contexts.items() if name != self.name}
            current = "" if config.current == self.name else config.current
            save_config(config._replace(current=current, contexts=contexts))
            self._path.unlink()

    async def write_context(self, fleet: FleetOperation, *, use: bool) -> str:
        """Writes the fleet's context with the current masters, and with `use` makes it the current context.

        It creates an administrator unless the context has a valid token. Returns the administrator's name.
        """
        cluster = fleet.cluster
        context = load_config().contexts.get(self.name, Context())
        authorities = (await cluster.run("cluster", "authority")).encode()
        user = await cluster.user_of_token(context.token) if context.token else ""
        if not user:
            user = _new_admin_name()
            # The command prints a client configuration for the new user.
            printed = await cluster.run("user", "create", user, "--groups=system:masters")
            token = read_value(printed.encode())["contexts"][user]["token"]
            context = Context(server="", namespace=context.namespace, token=token)
        addresses = {name: each.address for name, each in (await cluster.get_members()).items()}
        local_name = next((each.name for each in fleet.remotes if each.host.is_local), "")
        if any(each.facts.is_in_mesh or each.place.site for each in fleet.remotes):
            server = ",".join(await context_addresses(fleet, addresses, local_name))
        else:
            server = context_server(addresses, local_name)
        config = load_config()
        contexts = {**config.contexts, self.name: context._replace(server=server, authorities=authorities)}
        save_config(config._replace(current=self.name if use else config.current, contexts=contexts))
        return user


def _new_admin_name() -> str:
    """Returns a name for a new administrator, such as fleet-ada-thinkpad-3f9c.

    It includes the login and the computer's name, so that the right user can be revoked if the computer is
    lost.
    """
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
