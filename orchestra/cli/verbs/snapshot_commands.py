"""What the subcommands of `orchestra snapshot` do."""

import asyncio
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import Forbidden, NotSupported, OrchestraError, UsageError
from orchestra.base.system.files import file_to_replace
from orchestra.base.system.portability import IS_WINDOWS, needs_linux
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.cli.verbs.stored_backups import local_backup, print_backups, refuse_keys_among_backups
from orchestra.pb.trust_v1_pb2 import Keyring

if TYPE_CHECKING:
    from orchestra.master.backups.contents import Contents
    from orchestra.store.replication.backups.backup import BackupInfo
    from orchestra.store.replication.storage.bootstrap import Bootstrap

_COLUMNS = ("HASH", "REVISION", "KEYS", "SIZE")
# The names of its files have colons.
_DATA_DIR = "the data directory of a master"


def _file(session: Session) -> Path:
    if len(session.words) != 1:
        raise UsageError("exactly one FILE is required")
    return Path(session.words[0])


def _form(session: Session) -> str:
    form = str(session.options.output)
    if form not in ("", "json", "yaml"):
        raise UsageError("--output must be 'yaml' or 'json'")
    return form


def _tell(
    session: Session, file: Path, info: "BackupInfo", more: dict[str, object] | None = None
) -> "Contents":
    """Prints a summary of a backup. `more` holds additional fields for -o json and yaml."""
    from orchestra.cli.verbs.backup_contents import tell_contents

    contents = tell_contents(session, file)
    form = _form(session)
    if form:
        from orchestra.cli.printing.structured import STRUCTURED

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
            **(more or {}),
        }
        session.write(STRUCTURED[form](fields))
        return contents
    from orchestra.cli.printing.tables import plain_table

    row = [info.hash, str(info.revision), str(info.keys), size_text(info.bytes)]
    session.write(plain_table(_COLUMNS, [row], headers=not session.options.no_headers))
    return contents


async def save(session: Session) -> int:
    """Saves a running cluster, or a stopped master, to a file."""
    path = _file(session)
    _form(session)
    if path.is_dir():
        raise OrchestraError(f"{path}: is a directory, not a file to write")
    if not path.parent.is_dir():
        raise OrchestraError(f"{path}: there is no directory {path.parent}")
    place = file_to_replace(path)
    if file_to_replace(_key_file(session, path)).resolve() == place.resolve():
        raise UsageError("--key-file names the backup itself: the keys need a file of their own")
    if "data-dir" in session.given:
        return await _save_offline(session, path, place)
    from orchestra.cli.verbs.backup_contents import save_items
    from orchestra.store.replication.backups.backup import BackupWriter

    # The file is created only when the first part arrives.
    parts = session.client.snapshot()
    writer: BackupWriter | None = None
    try:
        async for part in parts:
            if writer is None:
                writer = BackupWriter(place)
            await in_thread(writer.write, part)
        if writer is None:
            raise OrchestraError(
                "the master sent an empty snapshot: try again, or name another master with --server"
            )
        # After the store, so that they are not older than it.
        keyring = await _keyring(session)
        await save_items(session, writer.annex)
        keys = _save_keys(session, path, keyring)
        info = await in_thread(writer.commit)
    except BaseException:
        if writer is not None:
            writer.abort()
        raise
    finally:
        await parts.aclose()
    if not session.options.output:
        session.say(f"Snapshot saved at {path}")
    contents = _tell(session, place, info)
    _tell_keys(session, keys)
    return int(bool(contents.problems) and session.options.volumes)


async def _keyring(session: Session) -> Keyring:
    if session.options.no_keys:
        return Keyring()
    try:
        return await session.client.export_keyring()
    except NotSupported:
        # A master of 0.3.0.
        return Keyring()
    except Forbidden:
        raise OrchestraError("only a cluster-admin gets the keys that open a backup: add --no-keys") from None


def _key_file(session: Session, backup: Path) -> Path:
    return Path(session.options.key_file or f"{backup}.keys")


def _save_keys(session: Session, backup: Path, keyring: Keyring) -> Path | None:
    from orchestra.security.access.backup_keys import save_keyring

    if not keyring.version or session.options.no_keys:
        return None
    save_keyring(
        file_to_replace(_key_file(session, backup)), keyring, is_shared=bool(session.options.key_file)
    )
    return _key_file(session, backup)


def _tell_keys(session: Session, keys: Path | None) -> None:
    if keys is not None and session.err.isatty():
        session.warn(
            f"A restore also needs {keys}. Keep it in another place: it opens the Secrets, and the cluster."
        )


async def _save_offline(session: Session, path: Path, place: Path) -> int:
    """Saves the store of a master that is not running. `place` is `path` without symbolic links."""
    if IS_WINDOWS:
        raise needs_linux(_DATA_DIR, "run this on the stopped master")
    if not session.options.data_dir:
        raise UsageError("--data-dir names no directory")
    if session.options.volumes:
        raise UsageError("--volumes takes a running cluster: a master's --data-dir has no volumes")
    from orchestra.images.registry.backups import piece_items
    from orchestra.security.access.backup_keys import keyring_in
    from orchestra.store.replication.backups.offline import save_offline

    data_dir = Path(session.options.data_dir)
    items = None if session.options.no_images else partial(piece_items, data_dir)
    saved = await asyncio.to_thread(save_offline, data_dir, place, items=items)
    keys = _save_keys(session, path, keyring_in(data_dir))
    info = saved.info
    uncommitted = saved.uncommitted
    if not session.options.output:
        session.say(f"Snapshot saved at {path}")
        session.say(f"It holds the log of {saved.name} up to term {info.term}, index {info.index}")
        committed = "All of its entries are known to be committed"
        if uncommitted:
            committed = (
                f"Entries at its end that are not known to be committed: {uncommitted}; they are saved too, "
                "since they may have been acknowledged"
            )
        session.say(committed)
    _tell(session, place, info, {"member": saved.name, "uncommitted": uncommitted})
    _tell_keys(session, keys)
    return 0


async def export_keys(session: Session) -> int:
    """Saves the keys that a restore needs."""
    from orchestra.security.access.backup_keys import save_keyring

    path = _file(session)
    refuse_keys_among_backups(place := file_to_replace(path))
    keyring = await session.client.export_keyring()
    if not keyring.version:
        raise OrchestraError("the cluster is open: it has no keys, and its backups need none")
    save_keyring(place, keyring, is_shared=True, remedy="name another file")
    session.say(f"Keys saved at {path}. Keep them apart from the backups: they open Secrets and the cluster.")
    return 0


async def list_stored(session: Session) -> int:
    """Lists scheduled backups."""
    await print_backups(session, _form(session))
    return 0


async def status(session: Session) -> int:
    """Checks a backup, and prints what it holds."""
    _form(session)
    from orchestra.store.replication.backups.backup import check_backup

    async with local_backup(session) as path:
        _tell(session, path, check_backup(path))
    return 0


async def restore(session: Session) -> int:
    """Makes the data directory of a new master from a backup."""
    options = session.options
    _form(session)
    if IS_WINDOWS:
        raise needs_linux(_DATA_DIR, "run this on the new master, or use `orchestra fleet up --restore FILE`")
    if not options.data_dir:
        raise UsageError("--data-dir is required: a new directory for the restored master")
    from orchestra.cli.verbs.backup_contents import restore_images
    from orchestra.store.replication.backups.backup import check_backup

    async with local_backup(session, must_be_named=len(_names(session)) > 1) as path:
        bootstrap = _bootstrap(session, check_backup(path).hash)
        info = _make_data_dir(session, path, bootstrap)
        restore_images(path, Path(options.data_dir))
        if not options.output:
            session.say(
                f"Snapshot restored to {options.data_dir}, as member {bootstrap.member_id:016x} "
                f"({bootstrap.name}) of the new cluster {bootstrap.cluster_id}"
            )
        contents = _tell(session, path, info)
    if not options.output:
        others = [name for name in _names(session) if name != bootstrap.name]
        for name in others:
            session.say(f"Do the same, with the same file, for {name}")
        session.say(
            f"Start it with:\n  orchestra master --name {bootstrap.name} --data-dir {options.data_dir}"
            + (f" --initial-cluster {','.join(options.initial_cluster)}" if others else "")
        )
        if contents.volumes.held:
            session.say("Once the nodes have joined, bring back the volumes that they have lost with:")
            session.say(f"  orchestra snapshot restore-volumes {session.words[0]}")
    return 0


async def volumes(session: Session) -> int:
    """Brings volumes back from a backup."""
    from orchestra.cli.verbs.volume_backups import restore_volumes

    async with local_backup(session, text="".join(session.words[:1])) as path:
        return await restore_volumes(session, path, session.words[1:])


def _make_data_dir(session: Session, path: Path, bootstrap: "Bootstrap") -> "BackupInfo":
    import tempfile

    from orchestra.security.access import backup_keys
    from orchestra.security.access.keyring import key_file
    from orchestra.store.persistence.disk import SystemDisk
    from orchestra.store.replication.backups.backup import copy_without, restore_backup, store_of

    data_dir = Path(session.options.data_dir)
    store = store_of(path)
    if not (session.options.no_keys and (trust := backup_keys.trust_in(store))):
        # Only a file that was saved by hand has its keys beside it.
        has_keys = session.options.key_file or path == _file(session)
        keys = backup_keys.restored_keys(store, _key_file(session, path) if has_keys else None)
        info = restore_backup(SystemDisk(), path, data_dir, bootstrap)
    elif len(_names(session)) > 1:
        raise UsageError("--no-keys restores one master: let the others join it")
    else:
        with tempfile.TemporaryDirectory() as folder:
            copy_without(path, backup_keys.needing_keys(trust), copy := Path(folder, "backup"))
            keys = backup_keys.new_keys()
            info = restore_backup(SystemDisk(), copy, data_dir, bootstrap)
        lost = ", ".join(("Secrets", *trust.encrypted))
        session.warn(
            f"Warning: all {lost} are left out. Nodes need a new join string, and users new credentials"
        )
    if keys is not None:
        key_file.save_keys(data_dir / key_file.NAME, keys)
    return info


def _names(session: Session) -> list[str]:
    return [word.partition("=")[0] for word in session.options.initial_cluster]


def _bootstrap(session: Session, content: str) -> "Bootstrap":
    """The identity of the new cluster, which always differs from that of the saved one."""
    options = session.options
    from orchestra.cli.daemons.master_flags import initial_cluster
    from orchestra.store.replication.storage.bootstrap import several_members, single_member

    members = initial_cluster(options.initial_cluster)
    if not members:
        return single_member(options.name)
    if options.name not in members:
        raise UsageError(
            f"--initial-cluster names {', '.join(members)}, not the master to restore: --name={options.name}"
        )
    token = options.initial_cluster_token or content
    return several_members({name: (address,) for name, address in members.items()}, options.name, token)
