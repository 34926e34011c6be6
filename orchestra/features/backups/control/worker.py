"""The child process that finishes a scheduled backup, whose file has the store so far."""

import copy
import os
import secrets
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control import plan, survey
from orchestra.features.backups.control.backup_file.contents import Contents, contents_of
from orchestra.features.backups.control.backup_file.stored_file import read_back, store_file
from orchestra.features.backups.control.backup_keys import restored_keys
from orchestra.features.backups.control.destinations import BackupDestination, open_destination
from orchestra.features.backups.control.job import BackupJob, BackupOutcome, ProbeJob, Traffic, send, serve
from orchestra.features.backups.control.ledger import entries, inheritance, retention
from orchestra.features.backups.control.s3.line import Line
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.objects.kinds import REGISTRY
from orchestra.pb.ledger_v1_pb2 import Activity, Ledger, StoredBackup
from orchestra.pb.trust_v1_pb2 import Keyring, MasterKeys
from orchestra.security.access.encryption.encrypted_resources import prefixes
from orchestra.security.access.encryption.encrypted_store import decrypt_value, key_number
from orchestra.security.pki.encryption import KEY_BYTES
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue, Range
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import restore_backup, store_in_backup
from orchestra.store.replication.member import Member
from orchestra.store.replication.storage.bootstrap import single_member

if TYPE_CHECKING:
    from orchestra.features.backups.control.parts.custody import Custody
    from orchestra.features.backups.control.restic.saving import ResticBackup


async def run_job(job: BackupJob, on_activity: Callable[[Activity], None] = lambda _: None) -> BackupOutcome:
    """Stores a backup, reads it back, restores it as a test, and only then deletes old backups.

    Raises: OrchestraError, in which case no earlier backup has been deleted.
    """
    ledger = Ledger(series=job.backup.series, image_key=secrets.token_bytes(KEY_BYTES))
    ledger.MergeFrom(job.ledger)
    if isinstance(job.location, BucketAddress):
        on_activity = _showing_waits(job.location.line, on_activity)
        job.location.line.is_proven = ledger.destination.location == str(job.location) or job.is_tried_out
    on_activity(Activity(step="checking the destination"))
    place = survey.locate(job, ledger)
    async with open_destination(job.location, create=not survey.expects_backups(job)) as destination:
        await survey.require_backups(job, destination)
        ledger.password_failure = ""
        if job.password_change is not None:
            from orchestra.features.backups.control.enabling.passwords import change_password

            failure = await change_password(job, destination, lambda step: on_activity(Activity(step=step)))
            ledger.password_failure = entries.shortened(failure)
        stored = await survey.catch_up(job, ledger, destination, place)
        if job.is_survey:
            return BackupOutcome(job.backup, ledger=ledger, is_stored=False)
        is_first = not (job.ledger.backups and stored)
        if job.volume_access and (is_first or ledger.inherited):
            from orchestra.features.backups.control.recovery import predecessors

            await predecessors.review(job, ledger, destination, is_first=is_first)
        restic = custody = None
        if job.restic is not None:
            from orchestra.features.backups.control.parts.custody import Custody
            from orchestra.features.backups.control.restic.saving import ResticBackup

            restic = ResticBackup(job, job.restic, destination, ledger)
            custody = Custody(job, ledger, destination, restic.traffic)
            await custody.claim()
        traffic = restic.traffic if restic else Traffic()
        # If an interrupted attempt has stored a backup for this time, that one is verified instead.
        retries = {each.taken for each in ledger.backups if each.taken != each.round}
        backup = plan.stored_for(job.due, job.backup, (each for each in stored if each.taken not in retries))
        is_confirmed = False
        if backup is None:
            if not await _add_data(job, ledger, destination, restic, on_activity):
                return BackupOutcome(job.backup, traffic=traffic, ledger=ledger, is_stored=False)
            await _add_images(job, custody, on_activity)
            on_activity(Activity(step="storing the backup's file"))
            # The disk may have been unmounted meanwhile.
            survey.locate(job, ledger)
            await survey.require_backups(job, destination)
            # The file is stored last, so that a backup is listed only once all its data is in place.
            is_confirmed = await store_file(destination, job, custody)
            backup = replace(job.backup, size=job.file.stat().st_size)
        on_activity(Activity(step="restoring the backup on trial"))
        await read_back(destination, backup.name, job, only_end=is_confirmed)
        undecryptable = await _restore_on_trial(job.file, job.key_file, job.file.with_name("restored"))
        contents = contents_of(job.file)
        _enter(job, ledger, backup)
        inheritance.mark_copies(ledger)
        if undecryptable:
            ledger.prune_failure = (
                f"objects do not decrypt ({len(undecryptable)}): {', '.join(undecryptable[:5])}"
            )
        else:
            # Also after a retry, because a round does not prune the repository of a source that it lacks.
            on_activity(Activity(step="deleting expired backups"))
            ledger.prune_failure = await _prune(job, ledger, destination, restic, custody)
    return BackupOutcome(
        backup,
        ledger.prune_failure
        or (f"this one lacks {'; '.join(contents.problems[:5])}" if contents.problems else ""),
        left_out="" if contents.problems else _left_out(contents, job),
        volumes=contents.volumes.held,
        missing=len(contents.problems),
        has_keys=contents.has_keys,
        traffic=traffic,
        ledger=ledger,
    )


def _showing_waits(line: Line, on_activity: Callable[[Activity], None]) -> Callable[[Activity], None]:
    """Returns a replacement of `on_activity`, whose steps also tell why they wait for the bucket."""
    current = Activity()
    reason = ""

    def show(activity: Activity) -> None:
        nonlocal current
        current = activity
        shown = copy.copy(activity)
        if reason:
            shown.step += f", {reason}"
        on_activity(shown)

    def on_wait(why: str) -> None:
        nonlocal reason
        reason = why
        show(current)

    line.on_wait = on_wait
    return show


async def _add_data(
    job: BackupJob,
    ledger: Ledger,
    destination: BackupDestination,
    restic: "ResticBackup | None",
    on_activity: Callable[[Activity], None],
) -> bool:
    """Saves the sources and the keys. Returns whether the file is worth storing."""
    access = job.volume_access
    if restic is not None:
        await restic.save_keys()
    if access is None:
        for source in ledger.sources:
            entries.clear_failure(source)
        return not job.retried
    from orchestra.client import Client
    from orchestra.features.backups.control.collecting import Collector

    async with Client(access.server, credentials=access.credentials) as client:
        return await Collector(job, ledger, destination, restic, client, on_activity).collect()


async def _add_images(
    job: BackupJob, custody: "Custody | None", on_activity: Callable[[Activity], None]
) -> None:
    if custody is not None and job.restic is not None and job.restic.images:
        from orchestra.client import Client
        from orchestra.features.backups.control.parts.image_upload import ImageUpload

        async with Client(job.restic.server, credentials=job.restic.credentials) as client:
            await ImageUpload(job, custody, client, on_activity).run()


def _enter(job: BackupJob, ledger: Ledger, backup: plan.Backup) -> None:
    """Enters the verified backup, which is in `job.file`."""
    for name in job.request.accepted_sources:
        inheritance.accept(ledger, name, backup.taken)
    volumes, lacks = survey.items_of(job.file)
    adopted = next((each for each in ledger.backups if each.taken == backup.taken), None)
    if adopted is not None:
        # An encrypted file did not show which images it lacks.
        adopted.lacks[:] = lacks
        return
    round_ = ledger.backups[-1].round if job.retried and ledger.backups else backup.taken
    entry = StoredBackup(
        taken=backup.taken, round=round_, size=backup.size, lacks=lacks, is_by_hand=job.is_by_hand
    )
    survey.enter_backup(ledger, entry, volumes)


async def _prune(
    job: BackupJob,
    ledger: Ledger,
    destination: BackupDestination,
    restic: "ResticBackup | None",
    custody: "Custody | None",
) -> str:
    """Deletes expired backups, and then the data that only they needed. Returns why that failed, or ""."""
    retention.trim(ledger, job.keep_periods)
    keep = job.keep or retention.COPIES_MAX
    expired = retention.expired(ledger, keep, job.keep_periods, job.keep_deleted_seconds)
    try:
        if custody is not None:
            await custody.require_ownership()
        for taken in sorted(expired):
            # If all backups are kept, only the ledger forgets them.
            if job.keep:
                backup = plan.Backup(taken, ledger.series)
                if job.password_change is not None:
                    await destination.delete(backup.spare_name)
                await destination.delete(backup.name)
            entries.forget_backups(ledger, {taken})
        if restic is not None and job.keep and (expired or ledger.prune_failure):
            # A retry's file needs the snapshots of its round, even if a user has deleted the round's file.
            times = {time for each in ledger.backups for time in (each.round, each.taken)}
            known = (plan.Backup(each, ledger.series) for each in times)
            await restic.prune(kept={*plan.backups_among(await destination.sizes()), *known})
        if restic is not None and not job.retried:
            await restic.review_unsaved()
            await restic.delete_abandoned()
        if custody is not None and job.keep and (expired or ledger.prune_failure):
            await custody.prune()
    except (OrchestraError, OSError) as error:
        return entries.shortened(str(error))
    return ""


def _left_out(contents: Contents, job: BackupJob) -> str:
    """Names the data that a backup without problems omits, with the flag that decides that."""
    is_stored = job.restic is not None and bool(job.restic.password)
    counts = (
        ("pushed image", "--images=false" if is_stored else "--backup-images", contents.images),
        ("volume", "--volumes=false" if is_stored else "--backup-volumes", contents.volumes),
    )
    return " and ".join(
        f"{count.known} {noun}{'' if count.known == 1 else 's'} ({flag})"
        for noun, flag, count in counts
        if count.known and not count.held
    )


async def _run_probe(job: ProbeJob) -> BackupOutcome:
    from orchestra.features.backups.control.enabling.probe import probe

    return BackupOutcome(plan.Backup(0, job.series), is_stored=False, other_series=await probe(job))


async def _run(job: BackupJob | ProbeJob) -> None:
    if isinstance(job, ProbeJob):
        send(await _run_probe(job))
    else:
        # The leader removes decrypted files from there, even if this process is killed.
        os.environ["TMPDIR"] = str(job.file.parent.absolute())
        send(await run_job(job, send))


async def _restore_on_trial(file: Path, key_file: Path, data_dir: Path) -> list[str]:
    """Restores a backup into `data_dir`, and checks that it has all store entries and that they decrypt.

    `key_file` has the keys that encrypt Secrets. Returns the objects that do not decrypt, as
    secrets/NAMESPACE/NAME. Raises: OrchestraError.
    """
    info = restore_backup(SystemDisk(), file, data_dir, single_member("trial"))
    entry_count = info.keys
    # `restored_keys` raises if the key file lacks a key that the backup needs. It returns None for a cluster
    # without authentication, which encrypts nothing.
    master_keys = restored_keys(store_in_backup(file), key_file) or MasterKeys()
    member = await Member.open(data_dir, "trial")
    try:
        # Count at the backup's revision, because entries with a TTL begin to expire once the store runs. The
        # range from "\0" to "\0" means all entries, as in etcd.
        everything = await member.store.range(Range(b"\0", b"\0", revision=info.revision, count_only=True))
        encrypted = [
            await member.store.range(Range(each, prefix_end(each))) for each in prefixes(master_keys.trust)
        ]
    finally:
        await member.close()
    if everything.count != entry_count:
        raise OrchestraError(f"the restored store has {everything.count} keys of {entry_count}")
    keyring = master_keys.keyring
    undecryptable = (kv.key for each in encrypted for kv in each.kvs if not _can_decrypt(kv, keyring))
    return [key.removeprefix(REGISTRY.encode()).decode(errors="replace") for key in undecryptable]


def _can_decrypt(entry: KeyValue, keyring: Keyring) -> bool:
    """Returns whether a stored value can be decrypted with the keyring, or is not encrypted at all."""
    # An encrypted value names its encryption key by a number that starts at 1. It is 0 for plain text.
    if number := key_number(entry.value):
        try:
            decrypt_value(entry, keyring.secret_keys[number - 1])
        except (IndexError, ValueError):
            return False
    return True


if __name__ == "__main__":
    serve(_run)
