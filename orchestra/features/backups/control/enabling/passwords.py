"""Changes the password of the stored backups, in the child process. Any step may be repeated.

Each repository first gets a key file for the new password. Then the backups' files are rewritten, and last
the old key files are deleted. So at any moment, one of the two passwords restores a whole backup.
An upload may be corrupted, so a file is overwritten only while a verified *spare* copy is stored beside it.

Only what the password encrypts changes. The keys that encrypt the data stay the same.
"""

from collections.abc import AsyncIterator, Callable, Container, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control import plan
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.backup_file.outline import StoredContent, fetch_outline
from orchestra.features.backups.control.backup_file.scratch import check_room
from orchestra.features.backups.control.destinations import BackupDestination, write_verified
from orchestra.features.backups.control.job import BackupJob, OtherSeries, Traffic
from orchestra.features.backups.control.restic import layout
from orchestra.features.backups.control.restic.repository import Repository, volume_repositories
from orchestra.features.backups.restic.keys import Password, file_name
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.store.persistence.errors import Damaged, DataArchiveDamaged, StorageError

_UPLOAD_ATTEMPTS: Final = 3
_PROBLEMS_MAX: Final = 3


async def change_password(
    job: BackupJob, destination: BackupDestination, on_step: Callable[[str], None]
) -> str:
    """Carries out the job's `password_change`, as `StoredPasswords.change` does."""
    assert job.restic is not None
    assert job.password_change is not None
    keys = load_keys(job.key_file)
    passwords = job.restic.password, *job.password_change.old_passwords
    secret_keys = keys.keyring.secret_keys if keys else ()
    stored = StoredPasswords(destination, passwords, secret_keys, job.file.with_name("earlier"))
    return await stored.change([job.backup.series, *job.password_change.other_series], on_step)


class StoredPasswords:
    """The backups of a destination, and what may open them. The methods raise OrchestraError and OSError.

    `passwords` begins with the new one. `secret_keys` are the cluster's, and `scratch` is an unused path.
    """

    def __init__(
        self,
        destination: BackupDestination,
        passwords: Sequence[str],
        secret_keys: Sequence[bytes],
        scratch: Path,
    ) -> None:
        self._destination = destination
        self._texts = passwords
        self._new, *self._old = map(Password, passwords)
        self._secret_keys = secret_keys
        self._scratch = scratch

    async def other_series(self, own: str) -> list[OtherSeries]:
        """Returns the other series whose newest backup is encrypted and intact."""
        stored = plan.backups_among(await self._destination.sizes())
        began = next((each.taken for each in stored if each.series == own), None)
        found = []
        for newest in {each.series: each for each in stored if each.series != own}.values():
            try:
                async with self._outline(newest) as file:
                    if encryption.has_password(file):
                        is_known = any(encryption.file_key(file, each) for each in self._texts)
                        has_own_keys = bool(encryption.file_key(file, secret_keys=self._secret_keys))
                        found.append(
                            OtherSeries(newest, is_known, has_own_keys, not began or newest.taken < began)
                        )
            except StorageError:
                # Another cluster's damaged file must not stop this one.
                continue
        return found

    async def change(self, series: Iterable[str], on_step: Callable[[str], None]) -> str:
        """Returns why an old password still opens something, or "".

        It raises only while a repository may lack the new password, which the next backup needs.
        """
        chosen = set(series)
        problems = []
        repositories = []
        for name in sorted(chosen):
            for path in await self._repositories_of(name):
                on_step(f"changing the password of {path}")
                repository = Repository(self._destination, path, self._new, Traffic())
                if await self._add_key_file(repository):
                    repositories.append(repository)
                else:
                    problems.append(f"neither password opens {path}, which has to be moved away")
        try:
            await self._use_spares(chosen)
            for backup in plan.backups_among(await self._destination.sizes()):
                if backup.series in chosen:
                    on_step(f"changing the password of {backup.name}")
                    if not await self._rewrite(backup):
                        problems.append(f"{backup.name} is damaged, and has to be moved away")
            for repository in repositories:
                await self._delete_old_key_files(repository)
        except (OrchestraError, OSError) as error:
            problems.insert(0, str(error))
        return "; ".join(problems[:_PROBLEMS_MAX])

    async def _repositories_of(self, series: str) -> list[str]:
        volumes = await volume_repositories(self._destination, series)
        return [layout.keys_repository(series), *volumes.values()]

    async def _add_key_file(self, repository: Repository) -> bool:
        """Returns False if the repository has key files, and no password opens any."""
        key_files = (await repository.key_files()).values()
        master_key = await in_thread(self._new.open, key_files)
        if master_key or not key_files:
            return True
        for old in self._old:
            if master_key := await in_thread(old.open, key_files):
                content = await in_thread(self._new.key_file, master_key)
                await write_verified(
                    self._destination, f"{repository.path}/keys/{file_name(content)}", content
                )
                return True
        return False

    async def _delete_old_key_files(self, repository: Repository) -> None:
        key_files = await repository.key_files()
        # This reads the new file once more, since nothing else will open the repository.
        if key_files and not await in_thread(self._new.open, key_files.values()):
            raise OrchestraError(f"the new password does not open {repository.path}")
        for path, content in key_files.items():
            if await in_thread(self._has_old_password, content):
                await self._destination.delete(path)

    def _has_old_password(self, key_file: bytes) -> bool:
        return any(old.open([key_file]) for old in self._old)

    async def _use_spares(self, series: Container[str]) -> None:
        """Finishes the rewrites that have failed or were interrupted."""
        sizes = await self._destination.sizes()
        for backup in plan.backups_among(sizes):
            if backup.series not in series or backup.spare_name not in sizes:
                continue
            if await self._download(backup.name, backup.size):
                await self._destination.delete(backup.spare_name)
            elif await self._download(backup.spare_name, sizes[backup.spare_name]):
                await self._overwrite(backup)
            else:
                raise OrchestraError(f"{backup.name} and its spare are damaged, and have to be moved away")

    async def _download(self, name: str, size: int) -> bool:
        """Fetches a file as the scratch file. Returns whether it is intact."""
        check_room(self._scratch, size)
        await self._destination.get(name, self._scratch)
        try:
            await in_thread(encryption.check_without_key, self._scratch)
        except (Damaged, DataArchiveDamaged):
            return False
        return True

    async def _overwrite(self, backup: plan.Backup) -> None:
        if not await self._upload(backup.name):
            raise OrchestraError(f"each upload damages {backup.name}, but {backup.spare_name} is intact")
        await self._destination.delete(backup.spare_name)

    async def _rewrite(self, backup: plan.Backup) -> bool:
        """Gives a backup's file the new password. Returns False for a damaged one, which stays as it is."""
        file = self._scratch
        try:
            async with self._outline(backup):
                key = self._key_to_rewrite(file)
            if key is None:
                return True
            if not await self._download(backup.name, backup.size):
                return False
            await in_thread(encryption.replace_password, file, key, self._texts[0])
        except (Damaged, DataArchiveDamaged):
            return False
        else:
            if not await self._upload(backup.spare_name):
                await self._destination.delete(backup.spare_name)
                raise OrchestraError(f"a copy of {backup.name} was damaged when it was read back")
            await self._overwrite(backup)
            return True
        finally:
            file.unlink(missing_ok=True)

    def _key_to_rewrite(self, file: Path) -> bytes | None:
        """Returns the key of a file, unless it has the new password or none, or nothing opens it."""
        if not encryption.has_password(file) or encryption.file_key(file, self._texts[0]):
            return None
        keys = (encryption.file_key(file, old, self._secret_keys) for old in self._texts[1:])
        return next(filter(None, keys), None)

    async def _upload(self, name: str) -> bool:
        """Stores the scratch file. Returns whether it has arrived intact."""
        for _ in range(_UPLOAD_ATTEMPTS):
            if await self._destination.put(name, self._scratch) or await self._is_stored(name, self._scratch):
                return True
        return False

    async def _is_stored(self, name: str, file: Path) -> bool:
        size = file.stat().st_size
        if await self._destination.size(name) != size:
            return False
        with file.open("rb") as local:
            async with aclosing(StoredContent(name, size).chunks(self._destination, 0, size)) as chunks:
                async for chunk in chunks:
                    if chunk != local.read(len(chunk)):
                        return False
        return True

    @asynccontextmanager
    async def _outline(self, backup: plan.Backup) -> AsyncIterator[Path]:
        try:
            content = StoredContent(backup.name, backup.size)
            await fetch_outline(self._destination, content, self._scratch, with_store=False)
            yield self._scratch
        finally:
            self._scratch.unlink(missing_ok=True)
