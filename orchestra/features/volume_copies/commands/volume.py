"""Implements `orchestra volume`, which lists, snapshots, restores and moves the data of persistent volumes.

The volumes that Orchestra provisions are folders on one node, and the commands name them by their claim. A
command only writes a task into the `Copies` record in an annotation of the PersistentVolume, and watches it.
A controller in the leader does the work.
"""

import time
from collections.abc import Callable
from typing import Final

from orchestra.base.errors import Forbidden, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS, Flag
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume, describe_progress
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.printers.ages import time_since_ns
from orchestra.objects.printers.storage import storage_size_text
from orchestra.objects.problems.deleted_claims import is_doomed, undelete_command
from orchestra.objects.problems.missing_data import lacks_folder
from orchestra.objects.volumes import drbd, links, snapshots
from orchestra.objects.volumes.copies import (
    CONVERT,
    MOVE,
    RECLASS,
    REMOVE,
    RESTORE,
    SNAPSHOT,
    Copies,
    Copy,
    Task,
    read_copies,
    why_missing,
)
from orchestra.objects.volumes.copies import title as describe_task
from orchestra.objects.volumes.drbd import OVERWRITTEN_ON, why_not_redundant
from orchestra.objects.volumes.drbd_readiness import record_of
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER
from orchestra.pb import storage

_FORCE: Final = Flag("force", "Also delete pods that would not be started again.", type="bool")
_WAIT_FLAGS: Final = (
    Flag(
        "timeout", "How long to wait. 0 means no limit. The task continues after a timeout.", type="duration"
    ),
    Flag("wait", "Wait until the task has ended.", type="bool", default=True),
)


def _parse_arguments(session: Session, *wanted: str) -> list[str]:
    """Returns one argument for each placeholder in `wanted`. The first one is always the claim's name.

    A placeholder in brackets, such as "[NAME]", is optional, and its argument is "" if it is left out.
    """
    words = list(session.arguments)
    required_count = sum(not each.startswith("[") for each in wanted)
    if not required_count <= len(words) <= len(wanted) or "" in words:
        raise UsageError(f"expected {' '.join(wanted)}")
    words += [""] * (len(wanted) - len(words))
    words[0] = _without_kind(words[0])
    return words


def _without_kind(claim: str) -> str:
    for prefix in ("pvc/", "persistentvolumeclaim/", "persistentvolumeclaims/"):
        claim = claim.removeprefix(prefix)
    return claim


def _claimed_volume(session: Session, name: str) -> ClaimedVolume:
    # Not every subcommand has these flags.
    force = getattr(session.options, "force", False)
    timeout = getattr(session.options, "timeout", 0)
    return ClaimedVolume(session.client, session.namespace, name, session.print_line, force, timeout)


async def _run_task(session: Session, name: str, verb: str, node: str = "", snapshot: str = "") -> int:
    """Requests a task and waits for its end. If the same task is already under way, it waits for that one."""
    claim = _claimed_volume(session, name)
    volume_name, task = await claim.request_task(verb, node, snapshot)
    if not session.options.wait:
        session.print_line(f"persistentvolumeclaim/{name}: {describe_task(task)} requested")
        return 0
    ended = await claim.follow(volume_name, task)
    if ended.failed:
        raise OrchestraError(ended.message)
    session.print_line(f"persistentvolumeclaim/{name} {ended.message}")
    return 0


async def _move(session: Session) -> int:
    (claim,) = _parse_arguments(session, "CLAIM")
    if storage_class := getattr(session.options, "class"):
        await _run_task(session, claim, RECLASS, session.options.to, storage_class)
        session.hint(f"If a manifest names the class of this claim, change it to {storage_class}.")
        return 0
    if not session.options.to:
        raise UsageError("--to NODE or --class CLASS is required")
    volume = await _claimed_volume(session, claim).fetch()
    if drbd.uses_mirror(volume):
        peer = drbd.read_mirror(volume).peer
        if peer and session.options.to not in (volumes.node_of(volume), peer):
            session.warn(
                f"Warning: the second copy is on node {peer}. A move to any other node replaces that copy. "
                "Until the new one is synchronized, the volume has only one copy and cannot fail over."
            )
    return await _run_task(session, claim, MOVE, session.options.to)


async def _snapshot(session: Session) -> int:
    claim, name = _parse_arguments(session, "CLAIM", "[NAME]")
    name = name or time.strftime("%Y%m%d-%H%M%S", time.gmtime())
    return await _run_task(session, claim, SNAPSHOT, session.options.to, name)


async def _restore(session: Session) -> int:
    claim, name = _parse_arguments(session, "CLAIM", "SNAPSHOT")
    return await _run_task(session, claim, RESTORE, session.options.to, name)


async def _convert(session: Session) -> int:
    for claim in _parse_arguments(session, *["CLAIM"] * max(len(session.arguments), 1)):
        await _run_task(session, _without_kind(claim), CONVERT)
    return 0


async def _remove_snapshot(session: Session) -> int:
    claim, name = _parse_arguments(session, "CLAIM", "SNAPSHOT")
    return await _run_task(session, claim, REMOVE, snapshot=name)


async def _start_empty(session: Session) -> int:
    from orchestra.features.volume_copies.commands.start_empty import start_empty

    return await start_empty(session, *_parse_arguments(session, "NAME"))


async def _undelete(session: Session) -> int:
    from orchestra.features.volume_copies.commands.undelete import undelete

    return await undelete(session, *_parse_arguments(session, "CLAIM"))


async def _cancel(session: Session) -> int:
    (claim,) = _parse_arguments(session, "CLAIM")

    def change(copies: Copies) -> Task:
        if copies.task is None:
            raise OrchestraError(f'claim "{claim}" has no task to cancel')
        copies.task.cancelled = True
        return copies.task

    target = _claimed_volume(session, claim)
    volume_name, task = await target.update_record(change)
    if session.options.wait:
        ended = await target.follow(volume_name, task)
        # A task that is cancelled in time ends as failed. Otherwise it has completed despite the request.
        if not ended.failed:
            raise OrchestraError(f'too late: claim "{claim}" {ended.message}')
    session.print_line(f"persistentvolumeclaim/{claim}: {describe_task(task)} cancelled")
    return 0


def _age(copy: Copy) -> str:
    return time_since_ns(copy.time * NS_PER_SECOND, time.time_ns())


async def _node_check(session: Session) -> Callable[[str], bool]:
    """Returns a test of whether a node exists. For a user who may not list the nodes, all do."""
    try:
        names = {each.metadata.name for each in (await session.client.list(NODE, namespace="")).items}
    except Forbidden:
        return lambda _: True
    return lambda name: name in names


def _copy_row(copy: Copy, why: str) -> list[str]:
    # The size and the checksum are computed while files are copied. So they are missing if the volume's old
    # folder was just kept as a snapshot (after a restore) or as the replica (after a move), for example.
    size = size_text(copy.size) if copy.checksum else "<unknown>"
    return [
        copy.name,
        copy.node,
        size,
        copy.checksum[:16] or "<none>",
        _age(copy),
        f"missing: {why}" if why else "kept",
    ]


def _redundancy(volume: storage.PersistentVolume) -> str:
    why = why_not_redundant(volume)
    text = f"not redundant: {why}" if why else "redundant"
    nodes = volume.metadata.annotations.get(OVERWRITTEN_ON)
    return f"{text}, overwritten data kept on {nodes}" if nodes else text


def _second_copy(volume: storage.PersistentVolume, copies: Copies) -> str:
    """Returns the text for the column REPLICA."""
    if volumes.is_mirrored(volume):
        mirror = record_of(volume)
        return f"{mirror.peer} ({'in sync' if mirror.is_in_sync else 'behind'})" if mirror.peer else "<none>"
    return f"{copies.replica.node} ({_age(copies.replica)})" if copies.replica else "<none>"


def _mirror_table(volume: storage.PersistentVolume, *, headers: bool) -> str:
    verified_at = record_of(volume).verified_at
    compared = (
        f"{time_since_ns(verified_at * NS_PER_SECOND, time.time_ns())} ago" if verified_at else "<never>"
    )
    row = [volumes.node_of(volume), _second_copy(volume, Copies()), compared, _redundancy(volume)]
    return plain_table(["NODE", "REPLICA", "COMPARED", "STATUS"], [row], headers=headers)


def _volume_row(
    volume: storage.PersistentVolume,
    claim: storage.PersistentVolumeClaim | None,
    has_node: Callable[[str], bool],
) -> list[str]:
    copies = read_copies(volume)
    spec = volume.spec
    status = volume.status.phase + (f", not copied: {copies.problem}" if copies.problem else "")
    if not volumes.is_mirrored(volume) and (lacks_folder(volume) or not has_node(volumes.node_of(volume))):
        status += ", data missing"
    if copies.replica and why_missing(volume, copies.replica, has_node):
        copies.replica = None
        status += ", replica missing"
    kept_count = sum(not why_missing(volume, each, has_node) for each in copies.snapshots)
    if missing_count := len(copies.snapshots) - kept_count:
        status += f", {missing_count} of {len(copies.snapshots)} snapshots missing"
    if volumes.is_mirrored(volume):
        status += f", {_redundancy(volume)}"
    # If a volume's node fails, the replica normally takes the volume's place. This annotation is set while
    # that is not possible, and says why.
    if reason := volume.metadata.annotations.get(NO_FAILOVER):
        status += f", no failover: {reason}"
    if sharers := links.sharing_claims(volume):
        status += f", shared by {spec.claimRef.namespace}/{spec.claimRef.name} with {','.join(sharers)}"
    if copies.chores:
        status += f", to clear up on {','.join(sorted({chore.node for chore in copies.chores}))}"
    if source := snapshots.source_of(volume):
        problem = volume.metadata.annotations.get(snapshots.COPY_PROBLEM)
        status = f"getting a copy of {source}" + (f": waiting, {problem}" if problem else "")
    if claim is not None and is_doomed(claim, volume):
        status = f"Terminating, erased when its pods stop: {undelete_command(claim)} keeps it"
    is_snapshot = snapshots.is_snapshot_volume(volume)
    if is_snapshot:
        status += f", data of a VolumeSnapshot ({volume.metadata.name})"
    return [
        spec.claimRef.namespace,
        "<none>" if is_snapshot else spec.claimRef.name,
        volumes.node_of(volume),
        storage_size_text(spec.capacity),
        spec.storageClassName or "<none>",
        _second_copy(volume, copies),
        str(kept_count),
        describe_progress(copies.task) if copies.task else status,
    ]


async def _list(session: Session) -> int:
    """Lists the volumes, or the replica and the snapshots of one claim."""
    (claim,) = _parse_arguments(session, "[CLAIM]")
    has_node = await _node_check(session)
    if claim:
        columns = ["SNAPSHOT", "NODE", "SIZE", "CHECKSUM", "AGE", "STATUS"]
        empty_message = f'Claim "{claim}" has no snapshots.'
        volume = await _claimed_volume(session, claim).fetch()
        rows = [_copy_row(copy, why_missing(volume, copy, has_node)) for copy in read_copies(volume).all()]
        if volumes.is_mirrored(volume):
            session.write(
                _mirror_table(volume, headers=not session.options.no_headers) + ("\n" if rows else "")
            )
    else:
        columns = ["NAMESPACE", "CLAIM", "NODE", "CAPACITY", "CLASS", "REPLICA", "SNAPSHOTS", "STATUS"]
        found = await session.client.list(PERSISTENT_VOLUME, namespace="")
        namespace = "" if session.options.all_namespaces else session.namespace
        claims = {
            it.metadata.uid: it
            for it in (await session.client.list(PERSISTENT_VOLUME_CLAIM, namespace)).items
        }
        # Only the volumes that Orchestra has provisioned have a node.
        provisioned = [each for each in found.items if volumes.node_of(each)]
        rows = []
        for volume in provisioned:
            own = _volume_row(volume, claims.get(volume.spec.claimRef.uid), has_node)
            rows += [own, *([*each.split("/"), *own[2:]] for each in links.sharing_claims(volume))]
        rows.sort()
        empty_message = "No volumes found."
        if not session.options.all_namespaces:
            columns = columns[1:]
            rows = [row[1:] for row in rows if row[0] == session.namespace]
            empty_message = f"No volumes found in {session.namespace} namespace."
    if rows:
        session.write(plain_table(columns, rows, headers=not session.options.no_headers))
    else:
        session.hint(empty_message)
    return 0


COMMANDS = (
    Command(
        "volume",
        "Move the data of a persistent volume claim to another node, take snapshots of it, and restore them.",
        "SUBCOMMAND [options]",
        examples="""
        # Before an upgrade, and after one that went wrong
        orchestra volume snapshot data-db-0 before-upgrade
        orchestra volume restore data-db-0 before-upgrade
        # Move the data and its pod to another machine
        orchestra volume move data-db-0 --to pi-attic
        """,
        commands=(
            Command(
                "volume cancel",
                "Cancel a move, snapshot, restore or conversion. The data stays as it was.",
                "CLAIM",
                _WAIT_FLAGS,
                "orchestra volume cancel data-db-0",
                _cancel,
            ),
            Command(
                "volume convert",
                "Make a claim's volume a mirrored one, which loses no write when its node fails. Its pods "
                "keep running during most of the copy, and are then deleted once. The data must fit into the "
                "claim's size. The claim keeps its name and its storageClassName, and the former folder "
                "becomes a snapshot.",
                "CLAIM...",
                (_FORCE, *_WAIT_FLAGS),
                "orchestra volume convert data-db-0",
                _convert,
            ),
            Command(
                "volume ls",
                "List claims with their nodes and replicas, or the snapshots of one claim.",
                "[CLAIM]",
                (ALL_NAMESPACES, NO_HEADERS),
                "orchestra volume ls data-db-0",
                _list,
            ),
            Command(
                "volume move",
                "Move a claim's data to another node or disk. Its pods keep running during most of the copy. "
                "Then they are deleted, and the last changes are copied. Their other claims move to that "
                "node too. The old data is deleted once the copy has the same checksum.",
                "CLAIM [--to=NODE] [--class=CLASS]",
                (
                    Flag("class", "The StorageClass whose folder gets the data and its snapshots."),
                    _FORCE,
                    Flag("to", "The node that gets the data."),
                    *_WAIT_FLAGS,
                ),
                """
                orchestra volume move data-db-0 --to pi-attic
                orchestra volume move data-db-0 --class ssd
                """,
                _move,
            ),
            Command(
                "volume restore",
                "Replace a claim's data with a snapshot, and restart its pods. The data that it replaces "
                "becomes a snapshot. With `replica` as the snapshot, the volume continues from its copy on "
                "another node, and the writes that this copy lacks are lost.",
                "CLAIM SNAPSHOT [--to=NODE]",
                (
                    Flag(
                        "force",
                        "Also delete pods that would not start again, and accept a snapshot whose checksum "
                        "no longer matches, or a mirrored volume's copy that was being resynchronized.",
                        type="bool",
                    ),
                    Flag(
                        "to", "The node to restore onto, for example because the volume's own node is lost."
                    ),
                    *_WAIT_FLAGS,
                ),
                "orchestra volume restore data-db-0 before-upgrade",
                _restore,
            ),
            Command(
                "volume rm",
                "Delete a snapshot.",
                "CLAIM SNAPSHOT",
                _WAIT_FLAGS,
                "orchestra volume rm data-db-0 before-upgrade",
                _remove_snapshot,
            ),
            Command(
                "volume snapshot",
                "Take a consistent copy of a claim's data. Its pods pause while the last changes are copied.",
                "CLAIM [NAME] [--to=NODE]",
                (Flag("to", "The node that keeps the snapshot (default: the volume's node)."), *_WAIT_FLAGS),
                "orchestra volume snapshot data-db-0 monday --to pi-attic",
                _snapshot,
            ),
            Command(
                "volume start-empty",
                "Let the pods of a claim or a host folder start without the data for which they wait. It "
                "deletes no files, but a replica of the claim is overwritten with its next copy. Pods that "
                "still run with the claim's lost folder are deleted.",
                "CLAIM|PATH",
                (),
                "orchestra volume start-empty ./data -n blog",
                _start_empty,
            ),
            Command(
                "volume undelete",
                "Bring back a deleted claim that a pod still uses, with its data. The pod keeps running.",
                "CLAIM",
                (),
                "orchestra volume undelete data-db-0",
                _undelete,
            ),
        ),
    ),
)
