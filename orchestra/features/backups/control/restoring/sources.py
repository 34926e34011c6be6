"""Finds a volume, a folder or a dump in a backup, or else the newest backup that has it."""

import asyncio
import contextlib
import shlex
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.plan import Backup, backups_among
from orchestra.features.backups.control.restic.layout import VolumeInBackup
from orchestra.features.backups.control.restoring import history
from orchestra.features.backups.control.restoring.files import LocalBackup, OpenBackups, fetched, volumes_of
from orchestra.features.backups.control.restoring.history import name_of
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.store.replication.backups.backup import store_in_backup

NO_VOLUMES: Final = "this backup holds no volumes: `orchestra snapshot save --volumes` saves them"
NOTHING_REPLACED: Final = "error: no data was replaced: fix this and run it again, or name single volumes"


class Earlier(NamedTuple):
    address: str
    saved: SavedVolume
    data: VolumeInBackup


def names_of(saved: SavedVolume, data: VolumeInBackup) -> list[str]:
    """Returns what users may call a source. The first name is for display."""
    if saved.type == "dump":
        return [saved.workload, saved.workload.partition("/")[2], saved.claim]
    return [data.folder.title, data.folder.path, saved.claim] if data.folder else [saved.claim]


def warn_of_flaws(restore: Restore, saved: SavedVolume, data: VolumeInBackup) -> None:
    for flaw in data.flaws:
        restore.reporter.warn(f"Warning: the backup of {describe(saved, data.folder)} {flaw}")


def full_copy(backup: LocalBackup, saved: SavedVolume) -> AsyncIterator[bytes]:
    """Yields the data of a source that is in the backup's file itself."""
    return backup.item_chunks(saved.item)


class SavedSources:
    """The sources of one backup, plus any that `take_from` adds. The methods raise OrchestraError."""

    def __init__(self, restore: Restore, backup: LocalBackup) -> None:
        self._restore = restore
        self.backup = backup
        self.all = volumes_of(backup.file)
        # The sources that the user has named directly, and not by their application or namespace.
        self.named_alone: set[SavedVolume] = set()
        self.kept_shared: set[SavedVolume] = set()
        self._from_others: dict[SavedVolume, LocalBackup] = {}
        self._by_earlier_name: dict[str, Mapping[SavedVolume, VolumeInBackup]] = {}

    def backup_of(self, saved: SavedVolume) -> LocalBackup:
        return self._from_others.get(saved, self.backup)

    def of_claim(self, namespace: str, claim: str, volume: str) -> SavedVolume:
        """Returns the source of one of this backup's claims. `take_from` may have given it another volume."""
        taken = (each for each in self._from_others if name_of(each) == (namespace, claim))
        return next(taken, SavedVolume(namespace, claim, volume))

    def take_from(
        self, backup: LocalBackup, saved: SavedVolume, saved_under: SavedVolume | None = None
    ) -> None:
        """Takes a source from another backup, in place of what this one has under its name."""
        data = volumes_of(backup.file).get(saved_under or saved)
        if data is None:
            raise OrchestraError(f"{backup.address} lacks {describe(saved)}")
        for each in [each for each in self.all if name_of(each) == name_of(saved)]:
            del self.all[each]
        self.all[saved] = data
        self._from_others[saved] = backup

    async def replace_emptied(self, files: contextlib.AsyncExitStack) -> None:
        """Takes the sources that are emptied in a scheduled backup from their last good ones."""
        backup = self.backup
        own = self._scheduled()
        if own is None:
            return
        ledger = history.ledger_in(await asyncio.to_thread(store_in_backup, backup.file), own.series)
        async with open_destination(backup.location) as destination:
            stored = backups_among(await destination.sizes())
            stored = [each for each in stored if each.series == own.series and each <= own]
            await history.complete(ledger, stored, destination, self._restore.reporter)
        opened = OpenBackups(backup.location, files)
        for each in history.histories([ledger], own.taken).values():
            good = each.choose()
            if good and each.versions[-1].is_emptied and not good.is_emptied:
                self.take_from(await opened.get(good.backup.name, backup.secrets), good.saved)
                self._restore.reporter.warn(
                    f"In this backup, {each.description} is emptied: using {good.backup.name}"
                )

    def _scheduled(self) -> Backup | None:
        """Returns None for a file of `snapshot save`, which belongs to no series."""
        return next(iter(backups_among({self.backup.file.name: 0})), None)

    def command_for(self, saved: SavedVolume) -> str:
        """Returns the command that restores a source by its name."""
        return self._command(Earlier(self.backup_of(saved).address, saved, self.all[saved]))

    def refusal_to_overwrite(self, saved: SavedVolume) -> str:
        """Returns the error of a restore without names, for a source that has started afresh."""
        return (
            "it was created again since its backup, and lacks the saved data. To restore that, and to set "
            f"aside what was written since, run:\n  {self.command_for(saved)}"
        )

    def keep_shared(self, saved: SavedVolume, title: str, sharer: str = "another cluster may use") -> None:
        """Reports that a source stays as it is, because it is not `named_alone`."""
        self.kept_shared.add(saved)
        self._restore.reporter.print_line(
            f"{title} keeps its data, which {sharer} too. To replace that, run:\n  {self.command_for(saved)}"
        )

    async def named(self, name: str, *, is_dump: bool = False) -> list[SavedVolume]:
        """Returns the source in the command's namespace. A claim that was recreated may have several."""
        namespace = self._restore.request.namespace

        def matches(saved: SavedVolume, data: VolumeInBackup) -> bool:
            is_candidate = saved.namespace == namespace and (saved.type == "dump") == is_dump
            return is_candidate and name.rstrip("/") in names_of(saved, data)

        found = [saved for saved, data in self.all.items() if matches(saved, data)]
        if len({each.claim for each in found}) > 1:
            raise OrchestraError(f'"{name}" is ambiguous: name {" or ".join(map(self._choice, found))}')
        if found:
            return found
        noun = "dump" if is_dump else "path" if name.startswith((".", "/")) else "claim"
        wanted = f'"{namespace}/{name}"' if noun == "claim" else f'"{name}" in namespace {namespace}'
        problem = f"this backup holds no {noun} {wanted}"
        if earlier := await self._search(matches):
            raise OrchestraError(f"{problem}. {self._advice(earlier)}")
        if not self.all:
            raise OrchestraError(NO_VOLUMES)
        held = (
            f"{saved.namespace}/{saved.claim}" if saved.type == "volume" else describe(saved, data.folder)
            for saved, data in self.all.items()
            if not data.problem
        )
        raise OrchestraError(f"{problem}, but {', '.join(held) or 'nothing else either'}")

    def mention_dumps(self, chosen: Iterable[SavedVolume]) -> None:
        """Reminds the user of the dumps, which a restore does not load."""
        for saved in chosen:
            if saved.type == "dump" and not self.all[saved].problem:
                command = "snapshot dump"
                if self._restore.request.uses_setting:
                    command = f"backup restore {saved.workload} dump -n {saved.namespace} --output -"
                self._restore.reporter.hint(
                    f"The backup also has {describe(saved)}: `orchestra {command}` prints it"
                )

    def _choice(self, saved: SavedVolume) -> str:
        folder = self.all[saved].folder
        return f"{saved.claim} ({folder.path} on {folder.nodes[0]})" if folder else saved.claim

    async def earlier(self, wanted: SavedVolume) -> Earlier | None:
        """Returns the newest of the earlier backups that has a source."""
        return await self._search(
            lambda saved, _: (saved.namespace, saved.claim) == (wanted.namespace, wanted.claim)
        )

    async def advice(self, saved: SavedVolume) -> str:
        """Returns a sentence on where to find a source that this backup lacks."""
        earlier = await self.earlier(saved)
        return self._advice(earlier) if earlier else "No earlier backup with it was found"

    def _advice(self, earlier: Earlier) -> str:
        return f"To get it from the newest earlier backup that has it, run:\n  {self._command(earlier)}"

    def _command(self, source: Earlier) -> str:
        request = self._restore.request
        saved = source.saved
        name = names_of(saved, source.data)[0]
        if request.uses_setting:
            (backup,) = backups_among({source.address.rpartition("/")[2]: 0})
            name = f"volume/{name}" if name == saved.claim else name
            words = ["backup", "restore", name, "-n", saved.namespace, f"--at={time_text(backup.taken)}"]
        else:
            verb = "dump" if saved.type == "dump" else "restore-volumes"
            words = ["snapshot", verb, source.address, name, "-n", saved.namespace]
        return shlex.join(["orchestra", *words, *request.repeated_flags])

    async def _search(self, matches: Callable[[SavedVolume, VolumeInBackup], bool]) -> Earlier | None:
        location = self.backup.location
        own = self._scheduled()
        if own is None:
            return None
        async with open_destination(location) as destination:
            stored = backups_among(await destination.sizes())
        for each in reversed(stored):
            if each.series != own.series or each.taken >= own.taken:
                continue
            for saved, data in (await self._sources_of(each.name)).items():
                if not data.problem and matches(saved, data):
                    return Earlier(f"{location}/{each.name}", saved, data)
        return None

    async def _sources_of(self, name: str) -> Mapping[SavedVolume, VolumeInBackup]:
        if name not in self._by_earlier_name:
            self._by_earlier_name[name] = {}
            try:
                async with fetched(self.backup.location, name) as file:
                    self._by_earlier_name[name] = volumes_of(file)
            except OrchestraError as error:
                self._restore.reporter.warn(f"Warning: {error}")
        return self._by_earlier_name[name]
