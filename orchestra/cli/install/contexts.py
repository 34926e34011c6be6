"""Gives the Unix users of an installed master access to its cluster, and takes it away again.

`orchestra install` writes three things into each user's home folder, and leaves all else there as it is:

- a context in Orchestra's configuration file, with the token of an administrator of the user's own;
- a context in the kubeconfig, with the same token. It names 127.0.0.1, so it survives a change of address;
- a saved fleet, with which `orchestra fleet` manages the cluster from here.

The saved fleet is also what identifies the context later: it is the one that has this machine as a local
host. Functions that take no `Account` work on the current user's files.
"""

import contextlib
import itertools
import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, get_args

from orchestra.base.errors import NotFound, OrchestraError, Unauthorized
from orchestra.cli.install.accounts import Account, acting_as
from orchestra.cli.kubeconfig.entries import static_entries
from orchestra.cli.kubeconfig.files import Origin, is_empty, merge_into, read_orchestra_entries
from orchestra.cli.kubeconfig.locations import default_path, paths_with_orchestra_entries
from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries
from orchestra.client import Client
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Context, load_config
from orchestra.client.credentials import Credentials
from orchestra.hosts.fleet.inventory.files import load_inventory
from orchestra.hosts.fleet.inventory.hosts import Inventory, InventoryHost
from orchestra.hosts.fleet.plans import LOCAL_MASTER, context_server
from orchestra.hosts.fleet.saved import SavedFleet, fleets_folder
from orchestra.hosts.install.leaving import admin_name
from orchestra.images.workspace import CacheKind
from orchestra.security.auth.model import SUPERUSERS

_DEFAULT_NAME: Final = "local"


def _local_fleet() -> tuple[str, Sequence[InventoryHost]]:
    """Returns the name and the hosts of the saved fleet that has this machine, or "" and no hosts."""
    for path in sorted(fleets_folder().glob("*.yaml")):
        hosts = load_inventory(path).hosts
        if any(each.is_local for each in hosts):
            return path.stem, hosts
    return "", ()


def _free_name() -> str:
    """Returns a name that none of the user's contexts and fleets has: local, or else local-2 and so on."""
    taken = {*load_config().contexts, *(path.stem for path in fleets_folder().glob("*.yaml"))}
    numbered = (f"{_DEFAULT_NAME}-{number}" for number in itertools.count(2))
    return next(name for name in itertools.chain([_DEFAULT_NAME], numbered) if name not in taken)


async def _is_valid(token: str, authorities: bytes) -> bool:
    try:
        async with Client(LOCAL_MASTER, credentials=Credentials(authorities, token=token)) as client:
            await client.whoami()
    except Unauthorized:
        return False
    return True


async def give_access(client: Client, account: Account, host: InventoryHost) -> tuple[str, list[str]]:
    """Writes or repairs a user's context, kubeconfig and fleet. `host` is this machine.

    `client` calls this machine's master as root. A context becomes the current one only when it is first
    written. Returns the context's name, and remarks for the user. Raises: OrchestraError, OSError.
    """
    with acting_as(account):
        name, hosts = _local_fleet()
        name = name or _free_name()
        context = load_config().contexts.get(name, Context())
    authorities = await client.authorities()
    token = context.token
    if not (token and await _is_valid(token, authorities)):
        admin = admin_name(account.login, host.name)
        with contextlib.suppress(NotFound):
            await client.revoke("user", admin)
        token = (await client.create_user(admin, [SUPERUSERS])).token
    addresses: Mapping[str, str] = {each.name: each.api_address for each in (await client.members()).members}
    context = context._replace(
        server=context_server(addresses, host.name), authorities=authorities, token=token
    )
    others = [each for each in hosts if not each.is_local and each.name != host.name]
    with acting_as(account):
        SavedFleet(name, Inventory(name, (host,)), from_arguments=False).save([host, *others])
        return name, [*_write_context(name, context), *_write_kubeconfig(name, context)]


def _write_context(name: str, context: Context) -> list[str]:
    config = load_config()
    current = config.current if config.current and name in config.contexts else name
    save_config(config._replace(current=current, contexts={**config.contexts, name: context}))
    if config.current in ("", current):
        return []
    return [f"To go back to the earlier cluster: orchestra config use-context {config.current}"]


def _write_kubeconfig(name: str, context: Context) -> list[str]:
    path = default_path(os.environ)
    # The origin lets `remove_entries` find these entries, and keeps `orchestra fleet` from replacing the
    # address.
    origin = Origin(context=name, direct=True)
    entries = static_entries(f"orchestra-{name}", LOCAL_MASTER, context.authorities, context.token, origin)
    existing = read_orchestra_entries(path) if os.path.exists(os.path.expanduser(path)) else []
    return merge_into(path, entries, use=all(each.name != entries.name for each in existing))


def remove_access(account: Account, warn: Callable[[str], None]) -> None:
    """Removes what `give_access` has written for a user, and Orchestra's download cache.

    A file or folder that is empty afterwards is removed too. A failure is only a warning.
    """
    try:
        with acting_as(account):
            name, _ = _local_fleet()
            if name:
                _remove_kubeconfig_entries(name, warn)
                _remove_context(name)
            _remove_cache()
    except (OrchestraError, OSError) as error:
        warn(f"warning: the files of the user {account.login} may still name this cluster: {error}")


def _remove_kubeconfig_entries(name: str, warn: Callable[[str], None]) -> None:
    paths = paths_with_orchestra_entries(os.environ)
    remove_entries(KnownCluster((), name), lambda line: warn(line) if line.startswith("warning") else None)
    default = Path("~/.kube/config")
    if str(default) in paths and not default.expanduser().is_symlink() and is_empty(str(default)):
        default.expanduser().unlink()
        _remove_empty_folders(default.expanduser().parent)


def _remove_context(name: str) -> None:
    # Saving a fleet without hosts deletes its file and its context.
    SavedFleet(name, Inventory(), from_arguments=False).save([])
    folder = fleets_folder()
    (folder / f"{name}.lock").unlink(missing_ok=True)
    config = load_config()
    if not config.contexts and not os.path.islink(config.path):
        Path(config.path).unlink(missing_ok=True)
    _remove_empty_folders(folder, Path("~/.orchestra").expanduser())


def _remove_cache() -> None:
    # Other files may share the folder, such as the tools for Orchestra's own tests.
    cache = Path("~/.cache/orchestra").expanduser()
    for kind in get_args(CacheKind):
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(cache / kind)
    _remove_empty_folders(cache, cache.parent)


def _remove_empty_folders(*folders: Path) -> None:
    for folder in folders:
        if (
            folder.is_dir()
            and not folder.is_symlink()
            and not os.path.ismount(folder)
            and not os.listdir(folder)
        ):
            folder.rmdir()
