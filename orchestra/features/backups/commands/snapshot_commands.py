"""Implements the subcommands of `orchestra snapshot`, whose flags and help texts are in `snapshot.py`."""

import asyncio
import shlex
from contextlib import AsyncExitStack, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import Forbidden, OrchestraError, UsageError
from orchestra.base.system.files import file_to_replace
from orchestra.base.system.portability import IS_WINDOWS, linux_only_error
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.features.backups.commands.stored_backups import (
    access_flags,
    local_backup,
    print_backups,
    refuse_keys_among_backups,
    restore_of,
    stored_backup,
)
from orchestra.features.backups.control.plan import SUFFIX
from orchestra.pb.trust_v1_pb2 import Keyring

if TYPE_CHECKING:
    from orchestra.features.backups.control.backup_file.contents import Contents
    from orchestra.features.backups.control.restoring.files import LocalBackup
    from orchestra.store.replication.backups.backup import BackupInfo
    from orchestra.store.replication.storage.bootstrap import Bootstrap

_COLUMNS = ("HASH", "REVISION", "KEYS", "SIZE")
# For the error on Windows, where a data directory cannot exist because its file names contain colons.
_DATA_DIR_DESCRIPTION = "the data directory of a master"


def _file_argument(session: Session) -> Path:
    if len(session.arguments) != 1:
        raise UsageError("exactly one FILE is required")
    return Path(session.arguments[0])


def _output_format(session: Session) -> str:
    """Returns the value of --output. Commands also call this first, to reject a bad value before any work."""
    output_format = str(session.options.output)
    if output_format not in ("", "json", "yaml"):
        raise UsageError("--output must be 'yaml' or 'json'")
    return output_format


def _print_summary(
    session: Session, file: Path, info: "BackupInfo", extra_fields: dict[str, object] | None = None
) -> "Contents":
    """Prints a summary of a backup, and returns its contents. JSON and YAML also get the `extra_fields`."""
    from orchestra.features.backups.control.backup_file.contents import contents_of

    contents = contents_of(file)
    _print_figures(session, info, contents, extra_fields or {})
    return contents


def _print_figures(
    session: Session, info: "BackupInfo", contents: "Contents", extra_fields: dict[str, object]
) -> None:
    from orchestra.features.backups.commands.contents import print_contents

    print_contents(session, contents)
    output_format = _output_format(session)
    if output_format:
        from orchestra.cli.printing.structured import FORMATTERS

        # `info.keys` counts the keys of the key-value store, not encryption keys.
        fields = {
            "hash": info.hash,
            "revision": info.revision,
            "totalKey": info.keys,
            "totalSize": info.bytes,
            "cluster": info.cluster_id,
            "term": info.term,
            "index": info.index,
            "images": contents.images._asdict(),
            "volumes": contents.volumes._asdict(),
            "customResources": contents.custom,
            **extra_fields,
        }
        session.write(FORMATTERS[output_format](fields))
        return
    from orchestra.cli.printing.tables import plain_table

    row = [info.hash, str(info.revision), str(info.keys), size_text(info.bytes)]
    session.write(plain_table(_COLUMNS, [row], headers=not session.options.no_headers))


async def save(session: Session) -> int:
    """Saves a running cluster, or a stopped master, to a file."""
    path = _file_argument(session)
    _output_format(session)
    if path.is_dir():
        raise OrchestraError(f"{path}: is a directory, not a file to write")
    if not path.parent.is_dir():
        raise OrchestraError(f"{path}: there is no directory {path.parent}")
    resolved_path = file_to_replace(path)
    if file_to_replace(_key_file_path(session, path)).resolve() == resolved_path.resolve():
        raise UsageError("--key-file names the backup itself: the keys need a file of their own")
    if "data-dir" in session.given_flags:
        return await _save_offline(session, path, resolved_path)
    from orchestra.features.backups.commands.contents import save_images_and_volumes
    from orchestra.store.replication.backups.backup import BackupWriter

    # The file is created only when the first chunk arrives.
    chunks = session.client.snapshot()
    writer: BackupWriter | None = None
    try:
        async for chunk in chunks:
            if writer is None:
                writer = BackupWriter(resolved_path)
            await in_thread(writer.write, chunk)
        if writer is None:
            raise OrchestraError(
                "the master sent an empty snapshot: try again, or name another master with --server"
            )
        # The keyring is fetched after the snapshot, so that it can decrypt everything in the snapshot.
        keyring = await _fetch_keyring(session)
        await save_images_and_volumes(session, writer.data_archive)
        key_path = _save_keys(session, path, keyring)
        info = await in_thread(writer.commit)
    except BaseException:
        if writer is not None:
            writer.abort()
        raise
    finally:
        await chunks.aclose()
    if not session.options.output:
        session.print_line(f"Snapshot saved at {path}")
    contents = _print_summary(session, resolved_path, info)
    _remind_of_key_file(session, key_path)
    # An incomplete backup is a failure only if the user has asked for volumes.
    return 1 if contents.problems and session.options.volumes else 0


async def _fetch_keyring(session: Session) -> Keyring:
    if session.options.no_keys:
        return Keyring()
    try:
        return await session.client.export_keyring()
    except Forbidden:
        raise OrchestraError("only a cluster-admin gets the keys that open a backup: add --no-keys") from None


def _key_file_path(session: Session, backup: Path) -> Path:
    return Path(session.options.key_file or f"{backup}.keys")


def _save_keys(session: Session, backup: Path, keyring: Keyring) -> Path | None:
    """Writes the backup's key file, and returns its path. Returns None if no keys are to be saved."""
    from orchestra.features.backups.control.backup_keys import save_keyring

    if not keyring.version or session.options.no_keys:
        return None
    # Several backups may use the same --key-file. With `is_shared`, it is an error to overwrite a file that
    # has keys which this keyring lacks.
    save_keyring(
        file_to_replace(_key_file_path(session, backup)), keyring, is_shared=bool(session.options.key_file)
    )
    return _key_file_path(session, backup)


def _remind_of_key_file(session: Session, key_path: Path | None) -> None:
    if key_path is not None and session.err.isatty():
        session.warn(
            f"A restore also needs {key_path}. Keep it in another place: it gives access to the Secrets and "
            "the cluster."
        )


async def _save_offline(session: Session, path: Path, resolved_path: Path) -> int:
    """Saves the store of a master that is not running. `resolved_path` is `path` without symbolic links."""
    if IS_WINDOWS:
        raise linux_only_error(_DATA_DIR_DESCRIPTION, "run this on the stopped master")
    if not session.options.data_dir:
        raise UsageError("--data-dir names no directory")
    if session.options.volumes:
        raise UsageError("--volumes takes a running cluster: a master's --data-dir has no volumes")
    from orchestra.features.backups.control.backup_keys import read_keyring
    from orchestra.features.backups.control.registry_images import piece_items
    from orchestra.store.replication.backups.offline import save_offline

    data_dir = Path(session.options.data_dir)
    items = None if session.options.no_images else partial(piece_items, data_dir)
    saved = await asyncio.to_thread(save_offline, data_dir, resolved_path, items=items)
    key_path = _save_keys(session, path, read_keyring(data_dir))
    info = saved.info
    uncommitted = saved.uncommitted
    if not session.options.output:
        session.print_line(f"Snapshot saved at {path}")
        session.print_line(f"It holds the log of {saved.name} up to term {info.term}, index {info.index}")
        committed = "All of its entries are known to be committed"
        if uncommitted:
            committed = (
                f"Entries at its end that are not known to be committed: {uncommitted}; they are saved too, "
                "since they may have been acknowledged"
            )
        session.print_line(committed)
    _print_summary(session, resolved_path, info, {"member": saved.name, "uncommitted": uncommitted})
    _remind_of_key_file(session, key_path)
    return 0


async def export_keys(session: Session) -> int:
    """Saves the keys that a restore needs."""
    from orchestra.features.backups.control.backup_keys import save_keyring

    path = _file_argument(session)
    resolved_path = file_to_replace(path)
    # The keys must not be saved in a folder that holds backups, since they decrypt those backups.
    refuse_keys_among_backups(resolved_path)
    keyring = await session.client.export_keyring()
    if not keyring.version:
        raise OrchestraError("the cluster is open: it has no keys, and its backups need none")
    save_keyring(resolved_path, keyring, is_shared=True, remedy="name another file")
    session.print_line(
        f"Keys saved at {path}. Keep them apart from the backups: they give access to Secrets and the "
        "cluster."
    )
    return 0


async def list_scheduled(session: Session) -> int:
    """Lists the backups that the masters have written on their schedule to a folder or an S3 bucket."""
    await print_backups(session, _output_format(session))
    return 0


async def status(session: Session) -> int:
    """Checks a backup, and prints what it holds."""
    _output_format(session)
    from orchestra.features.backups.control.backup_file.stored_file import checked_summary
    from orchestra.features.backups.control.destinations import open_destination
    from orchestra.features.backups.control.restoring.files import decrypted, download_whole, is_locked
    from orchestra.features.backups.control.restoring.images import BackupImages
    from orchestra.store.replication.backups.backup import check_store

    async with stored_backup(session) as stored:
        if is_locked(stored):
            await download_whole(stored)
            async with open_destination(stored.location) as destination:
                _print_figures(session, *await checked_summary(destination, stored.file), {"locked": True})
            session.hint("It is encrypted. To verify that you can open it, set --password-file or --key-file")
            return 0
        async with decrypted(stored) as backup:
            await backup.check_items()
            _print_summary(session, backup.file, check_store(backup.file))
            images = BackupImages(backup)
            _, lost = await images.survey()
            if lost:
                raise OrchestraError(images.describe_loss(lost))
    return 0


async def restore(session: Session) -> int:
    """Makes the data directory of a new master from a backup."""
    options = session.options
    _output_format(session)
    if IS_WINDOWS:
        raise linux_only_error(
            _DATA_DIR_DESCRIPTION, "run this on the new master, or use `orchestra fleet up --restore FILE`"
        )
    if not options.data_dir:
        raise UsageError("--data-dir is required: a new directory for the restored master")
    from orchestra.features.backups.commands.contents import warn_about_sites
    from orchestra.features.backups.control.restoring.files import key_file_of
    from orchestra.store.replication.backups.backup import check_store

    # If several masters are restored, a folder is refused: each might find a different newest backup in it.
    has_several_masters = len(_initial_master_names(session)) > 1
    async with local_backup(session, must_be_named=has_several_masters) as backup:
        path = backup.file
        bootstrap = _new_cluster_identity(session, check_store(path).hash)
        async with nullcontext() if options.no_keys else key_file_of(backup) as key_path:
            info = await _make_data_dir(session, backup, key_path, bootstrap)
        if not options.output:
            session.print_line(
                f"Snapshot restored to {options.data_dir}, as member {bootstrap.member_id:016x} "
                f"({bootstrap.name}) of the new cluster {bootstrap.cluster_id}"
            )
        contents = _print_summary(session, path, info)
    warn_about_sites(session, contents)
    if not options.output:
        others = [name for name in _initial_master_names(session) if name != bootstrap.name]
        for name in others:
            session.print_line(f"Do the same, with the same file, for {name}")
        session.print_line(
            f"Start it with:\n  orchestra master --name {bootstrap.name} --data-dir {options.data_dir}"
            + (f" --initial-cluster {','.join(options.initial_cluster)}" if others else "")
        )
        if contents.volumes.held:
            session.print_line("Once the nodes have joined, bring back the volumes that they have lost with:")
            words = ["orchestra", "snapshot", "restore-volumes", backup.address, *access_flags(session)]
            session.print_line(f"  {shlex.join(words)}")
    return 0


async def restore_volume_data(session: Session) -> int:
    """Restores volume data from a backup. The arguments are the backup and any PersistentVolumeClaims."""
    from orchestra.features.backups.control.restoring.sources import SavedSources
    from orchestra.features.backups.control.restoring.volumes import named_sources, restore_volumes

    location, *names = session.arguments or [""]
    restore = restore_of(session)
    if not names and "namespace" not in session.given_flags:
        restore = replace(restore, request=replace(restore.request, namespace=""))
    async with local_backup(session, text=location) as backup, AsyncExitStack() as files:
        sources = SavedSources(restore, backup)
        if not (session.options.at or location.endswith(SUFFIX)):
            await sources.replace_emptied(files)
        return await restore_volumes(restore, sources, await named_sources(sources, names))


async def dump(session: Session) -> int:
    from orchestra.features.backups.commands.saved_dumps import print_dump

    return await print_dump(session)


async def restore_one_namespace(session: Session) -> int:
    """Restores a namespace with its data. The arguments are the backup and the namespace."""
    from orchestra.features.backups.control.restoring.namespaces import restore_namespace
    from orchestra.features.backups.control.restoring.sources import SavedSources

    if len(session.arguments) != 2:
        raise UsageError("exactly two arguments are required: the backup or its folder, and a NAMESPACE")
    async with local_backup(session, text=session.arguments[0]) as backup:
        restore = restore_of(session)
        return await restore_namespace(restore, SavedSources(restore, backup), session.arguments[1])


async def _make_data_dir(
    session: Session, backup: "LocalBackup", key_path: Path | None, bootstrap: "Bootstrap"
) -> "BackupInfo":
    """Creates a master's data directory with the backup's images, its store and its keys.

    --no-keys is for a user who has lost the key file. Everything that cannot be used without the keyring is
    then left out, and the cluster gets a new keyring.
    """
    import tempfile

    from orchestra.features.backups.commands.contents import restore_images
    from orchestra.features.backups.control import backup_keys, saved_flags
    from orchestra.features.registry.api.disk import FOLDER
    from orchestra.security.access.keyring import key_file
    from orchestra.store.persistence.disk import SystemDisk
    from orchestra.store.replication.backups.backup import copy_without, restore_backup, store_in_backup

    data_dir = Path(session.options.data_dir)
    path = backup.file
    saved_store = store_in_backup(path)
    # None unless --no-keys is given for a cluster that has keys.
    trust = backup_keys.read_trust(saved_store) if session.options.no_keys else None
    if not trust:
        # `restored_keys` returns None for an open cluster.
        keys = backup_keys.restored_keys(saved_store, key_path)
        await restore_images(session, backup, data_dir)
        info = restore_backup(SystemDisk(), path, data_dir, bootstrap, [FOLDER])
    elif len(_initial_master_names(session)) > 1:
        raise UsageError("--no-keys restores one master: let the others join it")
    else:
        await restore_images(session, backup, data_dir)
        with tempfile.TemporaryDirectory() as folder:
            copy = Path(folder, "backup")
            copy_without(path, backup_keys.prefixes_needing_keyring(trust), copy)
            # These keys are only a new private key for the master, which creates a new CA when it starts.
            keys = backup_keys.keys_without_keyring()
            info = restore_backup(SystemDisk(), copy, data_dir, bootstrap, [FOLDER])
        lost = ", ".join(("Secrets", *trust.encrypted))
        session.warn(
            f"Warning: all {lost} are left out. Nodes need a new join string, and users new credentials"
        )
    if keys is not None:
        key_file.save_keys(data_dir / key_file.NAME, keys)
    for file in saved_flags.write_files(saved_store, data_dir):
        session.warn(f"The former master's flags are in {file}: check them, and start it with --config")
    return info


def _initial_master_names(session: Session) -> list[str]:
    return [word.partition("=")[0] for word in session.options.initial_cluster]


def _new_cluster_identity(session: Session, backup_hash: str) -> "Bootstrap":
    """Returns the IDs and the members of the new cluster. Its ID always differs from the saved cluster's.

    Several masters must arrive at the same IDs independently. They derive them from --initial-cluster-token,
    or by default from the backup's hash.
    """
    options = session.options
    from orchestra.cli.daemons.address_flags import initial_cluster
    from orchestra.store.replication.storage.bootstrap import several_members, single_member

    members = initial_cluster(options.initial_cluster)
    if not members:
        return single_member(options.name)
    if options.name not in members:
        raise UsageError(
            f"--initial-cluster names {', '.join(members)}, not the master to restore: --name={options.name}"
        )
    token = options.initial_cluster_token or backup_hash
    return several_members({name: (address,) for name, address in members.items()}, options.name, token)
