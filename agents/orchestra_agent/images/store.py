"""The node's images: which are there, under which names, and who holds them. The puller fetches them."""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import Reference, parse_reference
from orchestra_agent.images.contract import (
    INVALID_NAME,
    NEVER_PULL,
    Image,
    ImageFailure,
    ListedImage,
    NoPushedFolder,
    Progress,
)
from orchestra_agent.images.layout import FILES, Layout, entries
from orchestra_agent.images.puller_process import DiskFull, Job, PullerProcess
from orchestra_agent.images.records import Record
from orchestra_agent.node.pressure import Signal, disk_thresholds

log = get_logger("agent.images")
# After a pull from the masters the puller stays this long, because a user who pushes once soon pushes again.
_LINGER_S: Final = 60.0
# New images are synced to the disk after this delay, so that their pods start first.
_SYNC_DELAY_S: Final = 2.0
_PEERS_TIMEOUT_S: Final = 1.0


class _Pull:
    """A pull that is under way. Callers that want the same name with the same secrets share it."""

    task: asyncio.Task[Record]

    def __init__(
        self, number: int, reference: Reference, secrets: Sequence[bytes], known: Record | None
    ) -> None:
        self.number = number
        self.reference = reference
        self.secrets = tuple(secrets)
        self.known_id = known.image.id if known else ""
        self.callers: list[Progress] = []
        # The files and folders that must not be removed while the pull runs.
        self.parts = [known.folder.name] if known else []


async def _no_peers(image_id: str) -> Sequence[str]:
    return ()


class NodeImages:
    """The node's store of images, which implements `contract.Images`.

    `masters` returns the masters' addresses, and the result of `NodeIdentity.tls_files`.
    """

    def __init__(
        self, data_dir: Path, registries: Path, masters: Callable[[], tuple[Sequence[str], Sequence[str]]]
    ) -> None:
        # Takes the id of an image of the masters, and returns the URLs below which other nodes serve its
        # layers by digest.
        self.peers: Callable[[str], Awaitable[Sequence[str]]] = _no_peers
        self._layout = Layout(data_dir.resolve() / "images")
        self.registries = registries
        self._masters = masters
        # The node's eviction thresholds, of which images stay clear.
        self.eviction: Mapping[Signal, str] = {}
        # Whether the node fetches only pushed folders, because it has no namespaces for other images.
        self.only_folders = False
        self._puller = PullerProcess(self._layout.root, lambda: disk_thresholds(data_dir, self.eviction))
        # The records by image id, by name, and by holder.
        self._records: dict[str, Record] = {}
        self._named: dict[str, Record] = {}
        self._held: dict[str, Record] = {}
        self._pulls: list[_Pull] = []
        self._numbers = itertools.count(1)
        # For each name whose tag has moved, a pull number. The results of pulls with lower numbers are out of
        # date.
        self._forgotten: dict[str, int] = {}
        self._subscribers: list[Callable[[], None]] = []
        self._unsaved: set[Record] = set()
        self._saving = asyncio.Lock()
        self._tidying = asyncio.Lock()
        self._is_untidy = asyncio.Event()
        self._tidier: asyncio.Task[None] | None = None

    async def open(self, id_maps: str | None = None) -> None:
        """Finds the images of the previous agent. Raises: OSError.

        `id_maps` are an ordinary user's maps of ids. Pass None for root, and while containers use the images.
        """
        if id_maps is not None and self._layout.use_ids(id_maps):
            log.warning("images are pulled again, because their files get other owners now")
        self._layout.recover()
        for folder in entries(self._layout.records):
            try:
                record = Record(folder)
            except (OSError, ValueError, KeyError, TypeError) as error:
                log.warning("an image is damaged, and has to be pulled again", folder=folder, error=error)
                self._layout.discard([folder])
                continue
            self._records[record.image.id] = record
            names, record.names = record.names, {}
            for name, number in names.items():
                self._name(record, name, number)
        last = max((record.names[name] for name, record in self._named.items()), default=0)
        self._numbers = itertools.count(last + 1)
        if self._layout.unsynced() or entries(self._layout.trash):
            self._is_untidy.set()
        self._tidier = asyncio.create_task(self._keep_tidy())

    async def close(self) -> None:
        """Ends all pulls. The next agent resumes them."""
        tasks = [*(pull.task for pull in self._pulls), *filter(None, [self._tidier])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._puller.close()
        if self._records:
            await self._tidy()

    async def ensure(
        self, reference: str, policy: str, secrets: Sequence[bytes], holder: str, progress: Progress
    ) -> Image:
        """Returns an image and holds it, after pulling it if the policy says so or its tag has moved.

        An image that was pulled with a secret counts as present only for callers that have such a secret.
        """
        wanted = _parse(reference)
        record = self._find(wanted) or (self._find(wanted.qualified()) if policy == "Never" else None)
        lack = "is not present"
        if record and "" not in record.secrets and not any(digest_of(s) in record.secrets for s in secrets):
            record = None
            lack = "was pulled with a secret that this pod lacks, and cannot be used"
        if policy == "Never":
            if record is None:
                raise ImageFailure(
                    f'Container image "{reference}" {lack} with pull policy of Never', NEVER_PULL
                )
        elif record is None or policy == "Always":
            record = await self._join(wanted, secrets, progress, None)
        elif record.names.get(str(wanted), 0) < self._forgotten.get(str(wanted), 0):
            record = await self._join(wanted, secrets, progress, record)
        return self._hold(record, holder)

    def forget_tag(self, name: str) -> None:
        """Marks a tag as out of date, so that the next `ensure` asks the masters again.

        If they do not answer, the present image is kept.
        """
        wanted = _parse(name)
        if wanted.tag and (self._find(wanted) or any(pull.reference == wanted for pull in self._pulls)):
            self._forgotten[str(wanted)] = next(self._numbers)

    def hold(self, image_id: str, holder: str) -> Image | None:
        """Holds an image by its id, without pulling. Returns None if the image is not there."""
        return self._hold(self._records[image_id], holder) if image_id in self._records else None

    def release(self, holder: str) -> None:
        """Lets go of the holder's image, which counts as its last use."""
        if record := self._held.pop(holder, None):
            self._touch(record)

    async def flattened(self, image: Image) -> str:
        """Returns one directory with all of the image's files, which the puller builds on first use."""
        if image.id not in self._records:
            raise ImageFailure(f"the image {image.id} is not on this node")
        folder = self._layout.flat / self._records[image.id].folder.name
        if not folder.exists():
            try:
                async with self._puller.job(flatten=image.layers, key=folder.name) as job:
                    await job.receive()
            except OSError as error:
                raise ImageFailure(f"cannot start the process that unpacks images: {error}") from error
            self._is_untidy.set()
        return str(folder / FILES)

    def listed(self) -> list[ListedImage]:
        """Returns all images of the node."""
        held = set(self._held.values())
        return [_listed(record, record in held) for record in self._records.values()]

    def subscribe(self, changed: Callable[[], None]) -> None:
        """Calls `changed` whenever an image or a name has come or gone."""
        self._subscribers.append(changed)

    async def remove(self, reference: str) -> None:
        """Removes a name, and the image too if that was its last name or the reference has a digest.

        Raises: ImageFailure if the image is unknown or in use.
        """
        wanted = _parse(reference)
        async with self._tidying, self._saving:
            record = self._find(wanted) or self._find(wanted.qualified())
            if record is None:
                raise ImageFailure(f"the image {reference} is not on this node")
            if self._is_needed(record):
                raise ImageFailure(f"the image {reference} is in use: delete its pods first")
            for name in list(record.names):
                if record.full_name(name) == record.full_name(str(wanted)):
                    self._unname(name)
            if wanted.digest or not record.names:
                self._drop(record)
        self._announce()
        await self._sweep()
        await self._save()

    async def prune(self, enough: Callable[[], bool] = lambda: False) -> list[ListedImage]:
        """Removes unused images, the longest unused first, until `enough` returns True, and returns them.

        What failed pulls have left behind is removed before any image.
        """
        removed = []
        if not enough():
            await self._sweep()
        for record in sorted(self._records.values(), key=lambda each: each.used_ns):
            if enough():
                break
            async with self._tidying, self._saving:
                if self._is_needed(record) or self._records.get(record.image.id) is not record:
                    continue
                removed.append(_listed(record, False))
                self._drop(record)
            self._announce()
            await self._sweep()
        return removed

    # Pulls.

    async def _join(
        self, wanted: Reference, secrets: Sequence[bytes], progress: Progress, present: Record | None
    ) -> Record:
        """Waits for the result of a pull, and starts one unless an equal one is under way.

        If `present` is given, only the masters are asked, and `present` is the result unless they have
        another image.
        """
        since = self._forgotten.get(str(wanted), 0)
        for pull in self._pulls:
            is_same = (pull.reference, pull.secrets) == (wanted, tuple(secrets))
            if is_same and pull.number > since and not pull.task.done():
                break
        else:
            pull = _Pull(next(self._numbers), wanted, secrets, self._find(wanted))
            pull.task = asyncio.create_task(self._pull(pull, present))
            self._pulls.append(pull)
        pull.callers.append(progress)
        try:
            progress(0, 0)
            return await asyncio.shield(pull.task)
        finally:
            pull.callers.remove(progress)
            if not pull.callers:
                pull.task.cancel()
                self._pulls.remove(pull)

    async def _pull(self, pull: _Pull, present: Record | None) -> Record:
        while True:
            try:
                return await self._try_pull(pull, present)
            except DiskFull:
                if not await self._make_room():
                    raise

    async def _make_room(self) -> bool:
        """Removes unused images if that doubles the room, and until it has. Returns whether any has gone."""
        room = DiskBudget(self._layout.root, disk_thresholds(self._layout.root, self.eviction))
        size, inodes = room.remaining()
        unused = sum(each.image.size_bytes for each in self._records.values() if not self._is_needed(each))
        if inodes and unused < size:
            return False
        removed = await self.prune(lambda: room.remaining()[0] > 2 * size and room.remaining()[1] > inodes)
        for image in removed:
            log.warning("removed an unused image to make room for another", image=image.id)
        return bool(removed)

    async def _try_pull(self, pull: _Pull, present: Record | None) -> Record:
        addresses, tls_files = self._masters()
        try:
            self._layout.create()
            async with self._puller.job(
                pull=str(pull.reference),
                secrets={digest_of(each): each.decode(errors="replace") for each in pull.secrets},
                registries=str(self.registries),
                masters=list(addresses),
                tls_files=list(tls_files),
                known=pull.known_id,
                only_masters=present is not None,
                only_folders=self.only_folders,
            ) as job:
                return await self._converse(job, pull, present)
        except DiskFull:
            # The layers that the pull has finished are removed, or they would keep the disk full.
            pull.parts = []
            await self._sweep()
            raise
        except (OSError, ValueError) as error:
            raise ImageFailure(f"cannot store images in {self._layout.root}: {error}") from error
        finally:
            self._is_untidy.set()

    async def _converse(self, job: Job, pull: _Pull, present: Record | None) -> Record:
        try:
            found = await job.receive()
        except ImageFailure as error:
            if present is None:
                raise
            log.info("keeping the present image", image=pull.reference, error=error)
            return present
        if present is not None and "unanswered" in found:
            return present
        if present is not None and "id" not in found:
            self._name(present, str(pull.reference), pull.number)
            return present
        if "id" not in found:
            raise NoPushedFolder(found.get("unanswered", ""))
        pull.parts += found["parts"]
        if found["from_masters"]:
            self._puller.linger(_LINGER_S)
        if found["id"] not in self._records:
            job.send(peers=await self._peers_of(found["id"]) if found["from_masters"] else [])
            while arrived := (await job.receive()).get("progress"):
                for progress in list(pull.callers):
                    progress(*arrived)
        record = self._records.get(found["id"]) or Record(self._layout.records / found["key"])
        self._records[found["id"]] = record
        record.admit(found["secret"])
        if pull.reference.tag:
            for name in {str(pull.reference), record.full_name(str(pull.reference))}:
                self._name(record, name, pull.number)
        self._touch(record)
        self._announce()
        await self._save(record)
        return record

    async def _peers_of(self, image_id: str) -> list[str]:
        try:
            async with asyncio.timeout(_PEERS_TIMEOUT_S):
                return list(await self.peers(image_id))
        except (OSError, OrchestraError) as error:
            log.info("cannot find other nodes with an image", image=image_id, error=repr(error))
            return []

    # Names and holders.

    def _find(self, wanted: Reference) -> Record | None:
        if wanted.digest:
            return self._records.get(str(wanted)) or self._records.get(str(wanted.qualified()))
        return self._named.get(str(wanted))

    def _name(self, record: Record, name: str, number: int) -> None:
        if former := self._named.get(name):
            if former.names[name] > number:
                return
            del former.names[name]
            self._unsaved.add(former)
        record.names[name] = number
        self._named[name] = record

    def _unname(self, name: str) -> None:
        record = self._named.pop(name)
        del record.names[name]
        self._forgotten.pop(name, None)
        self._unsaved.add(record)

    def _hold(self, record: Record, holder: str) -> Image:
        self.release(holder)
        self._held[holder] = record
        self._touch(record)
        return record.image

    def _touch(self, record: Record) -> None:
        record.used_ns = time.time_ns()
        self._unsaved.add(record)

    def _is_needed(self, record: Record) -> bool:
        return record in self._held.values() or any(record.folder.name in pull.parts for pull in self._pulls)

    def _announce(self) -> None:
        for changed in self._subscribers:
            changed()

    # The disk.

    def _drop(self, record: Record) -> None:
        self._layout.discard([record.folder])
        for name in list(record.names):
            self._unname(name)
        del self._records[record.image.id]
        self._unsaved.discard(record)

    async def _sweep(self) -> None:
        """Removes all that no image and no pull needs."""
        layout = self._layout
        async with self._tidying:
            needed = {part for record in self._records.values() for part in record.parts}
            needed.update(*(pull.parts for pull in self._pulls))
            found = entries(layout.partial, layout.blobs, layout.records, layout.flat, layout.layers)
            layout.discard(path for path in found if path.name not in needed)
            if entries(layout.trash):
                await in_thread(layout.empty_trash)

    async def _save(self, *only: Record) -> None:
        async with self._saving:
            for record in only or list(self._unsaved):
                self._unsaved.discard(record)
                try:
                    await in_thread(record.save)
                except OSError as error:
                    self._unsaved.add(record)
                    log.warning("cannot save the names of an image", image=record.image.id, error=error)

    async def _keep_tidy(self) -> None:
        while await self._is_untidy.wait():
            await asyncio.sleep(_SYNC_DELAY_S)
            self._is_untidy.clear()
            await self._tidy()

    async def _tidy(self) -> None:
        await self._save()
        try:
            async with self._tidying:
                await in_thread(self._layout.empty_trash)
                await in_thread(self._layout.sync)
        except OSError as error:
            log.warning("cannot sync new images: after a reboot they are pulled again", error=error)


def _parse(reference: str) -> Reference:
    try:
        parsed = parse_reference(reference)
    except FormatError as error:
        raise ImageFailure(str(error), INVALID_NAME) from None
    return parsed._replace(tag="") if parsed.digest else parsed


def _listed(record: Record, is_held: bool) -> ListedImage:
    names = tuple(sorted(set(map(record.full_name, record.names))))
    return ListedImage(record.image.id, names, record.image.size_bytes, record.used_ns, is_held)
