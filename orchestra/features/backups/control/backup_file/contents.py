"""Compares a backup's data archive with the images and persistent data that its store lists. It blocks."""

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from orchestra.apiserver.bundled import bundled_definitions
from orchestra.apiserver.encoding import UnreadableObject, encode_for_client
from orchestra.features.backups.control.parts.image_layout import saved_images_in
from orchestra.features.backups.control.registry_images import image_records_in
from orchestra.features.backups.control.restic.layout import KEYS_ITEM, volumes_in
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, data_sources
from orchestra.images.records import BACKUP_ITEM_PREFIX, TAGS
from orchestra.objects.kinds import (
    CUSTOM_RESOURCE_DEFINITION,
    NODE,
    PERSISTENT_VOLUME,
    REGISTRY,
    Kind,
    ObjectT,
)
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.volumes import is_mirrored
from orchestra.objects.volumes.backups import describe
from orchestra.pb import PARSE_ERRORS
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range, RangeResult
from orchestra.store.persistence.backup_archive import DataArchive, DataArchiveItem
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import store_in_backup


class Count(NamedTuple):
    """How many images (one for each tag), or how many volumes, folders and dumps, a backup contains."""

    # How many of them the data archive has.
    held: int
    # How many of them the snapshot of the store lists, and the data archive should therefore have.
    known: int
    # The size of their data, before restic's deduplication and compression.
    bytes: int


class Contents(NamedTuple):
    """The images, the volumes and the custom resources of a backup."""

    images: Count
    volumes: Count
    # A message for each image or volume that should have been saved but could not be read.
    problems: list[str]
    # The number of objects, by the name (PLURAL.GROUP) of each custom kind.
    custom: dict[str, int]
    # Whether the Nodes have more than one value of the label orchestra.dev/site.
    has_several_sites: bool = False
    # Whether the cluster's keys were saved in a restic repository, and whether any volume was.
    has_keys: bool = False
    has_restic_volumes: bool = False
    # Whether any PersistentVolume is mirrored, so that the nodes of a restored cluster need DRBD.
    has_mirrored_volumes: bool = False
    # Messages about the data that is saved but doubtful, and about the data that no backup includes.
    flaws: Sequence[str] = ()
    left_out: Sequence[str] = ()
    # The sources that `volumes` counts as known, although the backup has neither them nor a problem.
    absent: Sequence[str] = ()


def contents_of(file: Path) -> Contents:
    """Describes a backup file whose checksums the caller has verified. Raises: StorageError."""
    store = store_in_backup(file)
    with closing(DataArchive(SystemDisk(), file)) as archive:
        image_items = archive.items(BACKUP_ITEM_PREFIX)
        saved_images = saved_images_in(archive)
        saved_volumes = volumes_in(archive)
        key_items = archive.items(KEYS_ITEM)
    if saved_images:
        sizes = saved_images.sizes
        image_items += (DataArchiveItem(BACKUP_ITEM_PREFIX + digest, size) for digest, size in sizes.items())
    records = image_records_in(store)
    problem_by_item = {each.name: each.problem for each in image_items if each.problem}
    held = {each.name for each in image_items} - problem_by_item.keys()
    # Only the manifests say which tag needs which blob, and they are not read here. So if one blob of a
    # repository is missing, all its tags count as missing.
    incomplete = {each.repository for each in records if BACKUP_ITEM_PREFIX + each.digest not in held}
    tags = [each for each in records if each.kind == TAGS]
    problem_by_repository = {}
    for record in records:
        if problem := problem_by_item.get(BACKUP_ITEM_PREFIX + record.digest):
            problem_by_repository[record.repository] = problem
    problems = [f"a part of the image {name}: {why}" for name, why in problem_by_repository.items()]
    problems += [f"the cluster's keys: {each.problem}" for each in key_items if each.problem]
    sources = data_sources({kind.resource: _readable_objects(store, kind) for kind in INVENTORY_KINDS})
    descriptions = {saved: describe(saved, data.folder) for saved, data in saved_volumes.items()}
    descriptions |= {each.saved: each.description for each in sources}
    for saved, data in saved_volumes.items():
        if data.problem:
            problems.append(f"{descriptions[saved]}: {data.problem}")
    volume_names = saved_volumes.keys() | {
        each.saved for each in sources if not each.left_out and not (each.folder and each.folder.is_optional)
    }
    volume_bytes = sum(each.size for each in saved_volumes.values())
    held_tags = sum(each.repository not in incomplete for each in tags)
    held_volumes = sum(not each.problem for each in saved_volumes.values())
    return Contents(
        images=Count(held=held_tags, known=len(tags), bytes=_bytes(image_items)),
        volumes=Count(held=held_volumes, known=len(volume_names), bytes=volume_bytes),
        problems=problems,
        custom=_custom_objects(store),
        has_several_sites=len(_site_names(store)) > 1,
        has_keys=any(not each.problem for each in key_items),
        has_restic_volumes=any(each.reference for each in saved_volumes.values()),
        has_mirrored_volumes=any(map(is_mirrored, _readable_objects(store, PERSISTENT_VOLUME))),
        flaws=[
            f"{descriptions[saved]} {flaw}" for saved, data in saved_volumes.items() for flaw in data.flaws
        ],
        left_out=[
            f"{each.description}: {each.left_out}"
            for each in sources
            if each.left_out and each.saved not in saved_volumes
        ],
        absent=sorted(descriptions[saved] for saved in volume_names - saved_volumes.keys()),
    )


def _site_names(store: KvStateMachine) -> set[str]:
    return {node.metadata.labels.get(SITE_LABEL, "") for node in _readable_objects(store, NODE)} - {""}


def _custom_objects(store: KvStateMachine) -> dict[str, int]:
    def keys_under(prefix: str) -> RangeResult:
        return store.range(Range(prefix.encode(), prefix_end(prefix.encode()), keys_only=True))

    # The bundled kinds need no CustomResourceDefinition. They are listed only if they have objects.
    bundled = (definition.kind for definition in bundled_definitions())
    counts = {kind.resource: count for kind in bundled if (count := keys_under(kind.prefix).count)}
    for kv in keys_under(CUSTOM_RESOURCE_DEFINITION.prefix).kvs:
        name = kv.key.decode(errors="replace").rpartition("/")[2]
        plural, _, group = name.partition(".")
        # REGISTRY is the prefix of all objects' store keys, and has nothing to do with images.
        counts[name] = keys_under(f"{REGISTRY}{group}/{plural}/").count
    return counts


def _readable_objects(store: KvStateMachine, kind: Kind[ObjectT]) -> list[ObjectT]:
    """Skips encrypted and damaged objects, since the result only feeds counts and warnings."""
    prefix = kind.prefix.encode()
    found = []
    for kv in store.range(Range(prefix, prefix_end(prefix))).kvs:
        with suppress(UnreadableObject, *PARSE_ERRORS):
            found.append(kind.message.FromString(encode_for_client(kind, kv)))
    return found


def _bytes(items: list[DataArchiveItem]) -> int:
    return sum(each.size for each in items if not each.problem)
