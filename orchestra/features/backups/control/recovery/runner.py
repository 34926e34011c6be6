"""Runs listings and restores on the leader, each in a child process.

A restore outlasts the call that has started it, so that a laptop may sleep. It ends with the leader's term.
"""

import asyncio
import secrets
import shutil
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import first_of, in_thread, spawn
from orchestra.base.errors import BadRequest, NotFound, OrchestraError, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.client.credentials import Credentials
from orchestra.features.backups.control import progress
from orchestra.features.backups.control.credentials import load_password
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.job import MasterAccess, messages_of
from orchestra.features.backups.control.recovery.job import RecoveryJob, Verb
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.pb import recovery_v1_pb2 as pb
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.contract import Store
from orchestra.store.kv.election import LeaderElection

log = get_logger("backups")

# Each child has a backup's store in its memory.
_CHILDREN_MAX: Final = 4
_REMEMBERED_RUNS: Final = 20
_LINES_PER_ANSWER: Final = 1000
_USE_SNAPSHOT: Final = (
    "`orchestra snapshot restore-volumes` and `restore-namespace` take any file or destination"
)


class RecoveryRunner:
    """Implements the service Recovery. The methods raise ApiError and StoreUnavailable.

    `flags` is None without --backup-to. `server` is where this machine reaches the master's API.
    """

    def __init__(
        self,
        store: Store,
        election: LeaderElection,
        keys: MasterKeys,
        flags: BackupSettings | None,
        data_dir: Path,
        server: str,
    ) -> None:
        self._store = store
        self._election = election
        self._keys = keys
        self._flags = flags
        self._scratch = data_dir.absolute() / "restore-downloads"
        self._server = server
        self._folders: set[Path] = set()
        # Oldest first.
        self._runs: dict[str, pb.Run] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def list(self, selection: pb.Selection) -> pb.Listing:
        job = await self._job("list", pb.RestoreRequest(selection=selection))
        listing = pb.Listing()
        async with aclosing(self._messages(job)) as messages:
            async for message in messages:
                if isinstance(message, pb.Source):
                    listing.sources.append(message)
                elif isinstance(message, pb.Line):
                    listing.notes.append(message.text)
        return listing

    async def read(self, selection: pb.Selection) -> AsyncGenerator[pb.Chunk, None]:
        if not selection.name:
            raise BadRequest("reading files needs the name of their application or volume")
        job = await self._job("read", pb.RestoreRequest(selection=selection))
        async with aclosing(self._messages(job)) as messages:
            async for message in messages:
                if isinstance(message, bytes):
                    yield pb.Chunk(data=message)
                elif isinstance(message, pb.Line):
                    yield pb.Chunk(note=message.text)

    async def restore(self, request: pb.RestoreRequest) -> pb.Run:
        job = await self._job("restore", request)
        for run in self._runs.values():
            if not run.has_ended and run.request == request:
                return self.get_run(pb.RunRequest(id=run.id))
        self._check_capacity()
        run = pb.Run(id=secrets.token_hex(8), request=request, step=pb.Step(text="starting"))
        ended = [each.id for each in self._runs.values() if each.has_ended]
        for each in ended[:-_REMEMBERED_RUNS]:
            del self._runs[each]
        self._runs[run.id] = run
        task = self._tasks[run.id] = spawn(first_of(self._run(job, run), self._lead()), "restore")
        task.add_done_callback(lambda _: self._end(run))
        log.info("a restore begins", name=request.selection.name, at=request.selection.at)
        return self.get_run(pb.RunRequest(id=run.id))

    def get_run(self, request: pb.RunRequest) -> pb.Run:
        run = self._runs.get(request.id or next(reversed(self._runs), ""))
        if run is None:
            raise NotFound("the leading master knows no such restore")
        first = max(request.skipped_lines, 0)
        lines = run.lines[first : first + _LINES_PER_ANSWER]
        has_ended = run.has_ended and first + len(lines) >= len(run.lines)
        return pb.Run(
            id=run.id,
            request=run.request,
            lines=lines,
            step=run.step,
            has_ended=has_ended,
            has_failed=run.has_failed,
        )

    def cancel_run(self, request: pb.RunRequest) -> pb.Run:
        task = self._tasks.get(request.id)
        if task is not None and not task.cancelling():
            task.cancel()
        return self.get_run(request)

    async def _lead(self) -> None:
        await (await self._election.won()).over()

    async def _run(self, job: RecoveryJob, run: pb.Run) -> None:
        try:
            async with aclosing(self._messages(job)) as messages:
                async for message in messages:
                    if isinstance(message, pb.Line):
                        run.lines.append(message)
                    elif isinstance(message, pb.Step):
                        run.step.CopyFrom(message)
                    elif isinstance(message, int):
                        run.has_failed = bool(message)
        except OrchestraError as error:
            run.lines.add(text=f"error: {error}", is_remark=True)
            run.has_failed = True
        run.has_ended = True

    def _end(self, run: pb.Run) -> None:
        del self._tasks[run.id]
        if not run.has_ended:
            run.lines.add(
                text="error: the restore was stopped: the same command continues it", is_remark=True
            )
            run.has_ended = run.has_failed = True
        run.ClearField("step")
        log.info("a restore has ended", name=run.request.selection.name, has_failed=run.has_failed)

    def _check_capacity(self) -> None:
        if len(self._folders) >= _CHILDREN_MAX:
            raise PreconditionFailed(
                f"{_CHILDREN_MAX} restores or listings are running: wait for one of them"
            )

    async def _messages(self, job: RecoveryJob) -> AsyncGenerator[object, None]:
        self._check_capacity()
        self._folders.add(job.scratch)
        try:
            # A master that was killed has left its folders.
            for folder in set(self._scratch.glob("*")) - self._folders:
                await in_thread(shutil.rmtree, folder, True)
            job.scratch.mkdir(mode=0o700, parents=True)
            async with aclosing(
                messages_of(
                    f"{__package__}.worker", job, "the process that reads the backups", is_graceful=True
                )
            ) as messages:
                async for message in messages:
                    yield message
        except (OrchestraError, OSError) as error:
            raise PreconditionFailed(str(error)) from None
        finally:
            self._folders.remove(job.scratch)
            await in_thread(shutil.rmtree, job.scratch, True)

    async def _job(self, verb: Verb, request: pb.RestoreRequest) -> RecoveryJob:
        if request.selection.path and not request.selection.name:
            raise BadRequest("a path needs the name of its application or volume")
        settings = self._flags or await self._stored_settings()
        try:
            password = load_password(settings.password_file) if settings.password_file else settings.password
        except OrchestraError as error:
            raise PreconditionFailed(f"on master {self._keys.name}: {error}") from None
        assert self._keys.path is not None
        await self._keys.save()
        tls = self._keys.dial_tls(self._server)
        credentials = Credentials(tls.authorities, tls.certificate, tls.key) if tls else Credentials()
        return RecoveryJob(
            verb,
            request,
            settings.location,
            password,
            self._keys.path,
            await progress.read_ledger(self._store, cluster=None),
            MasterAccess(self._server, credentials),
            self._scratch / secrets.token_hex(8),
        )

    async def _stored_settings(self) -> BackupSettings:
        """Returns the setting also while backups are paused."""
        stored = await record.read_record(self._store)
        setting = record.unsealed(stored, self._keys) if stored else None
        if setting is None:
            why = "the key of the backups' setting is lost" if stored else "backups are off"
            raise PreconditionFailed(
                f"{why}: run `orchestra backup enable` with the destination that has them. {_USE_SNAPSHOT}"
            )
        return record.settings_of(setting)
