"""The health check of the PersistentVolumes that the built-in provisioner stores on nodes.

It turns the problems that the control plane records in a volume's annotations into findings. None of them is
fatal.
"""

from collections.abc import Container, Iterator, Sequence

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.findings import missing_data
from orchestra.objects.findings.finding import Finding
from orchestra.objects.findings.missing_data import restore_command
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.drbd_support import why_no_pair
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, claim_of
from orchestra.objects.volumes.matching import UNCONFIRMED
from orchestra.objects.volumes.versions import FAILURE, FOUND
from orchestra.pb import core, storage


def volume_findings(all_volumes: Sequence[storage.PersistentVolume]) -> Iterator[Finding]:
    """Yields findings for volumes that are unavailable, were recovered, or cannot be copied or fail over."""
    for volume in all_volumes:
        # Skip the volumes that the provisioner has not placed on a node, and those about to be erased.
        if volumes.node_of(volume) and not volumes.is_marked_for_erasure(volume):
            yield from _findings(volume)


def lost_volume_findings(
    all_volumes: Sequence[storage.PersistentVolume], node_names: Container[str]
) -> Iterator[Finding]:
    """Yields a finding for each mirrored claim whose node no longer exists. `missing_data` has the others."""
    for volume in all_volumes:
        node = volumes.node_of(volume)
        is_claimed = volume.status.phase == "Bound" and not snapshots.is_snapshot_volume(volume)
        is_lost = volumes.is_mirrored(volume) and node not in node_names
        if is_lost and is_claimed and not volumes.is_marked_for_erasure(volume):
            namespace, name = claim_of(volume)
            problem = f"claim {namespace}/{name} was on node {node}, which no longer exists"
            remedy = f"unless it has a copy on another node, run {restore_command(namespace, name)}"
            yield Finding(problem, remedy, is_fatal=False)


def mirror_setup_findings(nodes: Sequence[core.Node], masters: int) -> Iterator[Finding]:
    """Yields what a cluster that uses mirrored volumes lacks for them. `masters` is 0 if it is unknown."""
    why = why_no_pair(nodes)
    if nodes and why:
        remedy = (
            "run `orchestra fleet up --mirrored --fix`, or on each node "
            "`sudo orchestra doctor --mirrored --fix`"
        )
        yield Finding(why, remedy if len(nodes) > 1 else "add a second node", is_fatal=False)
    if masters == 1:
        yield Finding(
            "the cluster has one master: if it fails together with one node of a mirrored volume, the volume "
            "neither accepts writes nor fails over until the master is back",
            "run three masters, or keep the master on a machine that has no copies",
            is_fatal=False,
        )


def _redundancy_findings(
    volume: storage.PersistentVolume, claim: str, describe_hint: str
) -> Iterator[Finding]:
    from orchestra.objects.volumes import drbd
    from orchestra.objects.volumes.drbd_readiness import record_of

    why = drbd.why_not_redundant(volume)
    # Without the annotation DEGRADED, the controller has not looked at the current record yet.
    is_starting = why.startswith(drbd.CONNECTING) or drbd.DEGRADED not in volume.metadata.annotations
    # A new volume has no data to lose while its nodes connect.
    if why and not (is_starting and not record_of(volume).is_formatted):
        is_recovering = why.startswith((drbd.CONNECTING, drbd.RESYNCHRONIZING))
        remedy = (
            f"keep node {volumes.node_of(volume)} running until that is done"
            if is_recovering
            else describe_hint
        )
        yield Finding(f"{claim} is not redundant: {why}", remedy, is_fatal=False)
    for node in volumes.listed_nodes(volume, drbd.OVERWRITTEN_ON):
        folder = f"{volumes.home_of(volume)}/{drbd.OVERWRITTEN_FOLDER}"
        place = folder if folder.startswith("/") else f"{folder} in its data directory"
        yield Finding(
            f"the two copies of {claim} differed, and node {node} keeps its overwritten data in {place}",
            'check the files as in "When the copies differ" in docs/how-to/mirrored-volumes.md, '
            "and then delete that folder",
            is_fatal=False,
        )


def _findings(volume: storage.PersistentVolume) -> Iterator[Finding]:
    namespace, name = claim_of(volume)
    annotations = volume.metadata.annotations
    claim = f"claim {namespace}/{name}"
    describe_hint = f"see `orchestra describe pvc -n {namespace} {name}`"
    if snapshots.is_snapshot_volume(volume):
        claim = f"VolumeSnapshot data {volume.metadata.name}"
        describe_hint = f"see `orchestra describe pv {volume.metadata.name}`"
    if why := annotations.get(snapshots.COPY_PROBLEM):
        yield Finding(f"{claim} cannot be copied from its source: {why}", describe_hint, is_fatal=False)
    try:
        copies = read_copies(volume)
    except BadRequest as error:
        yield Finding(error.message, "undo the change to that annotation", is_fatal=False)
        return
    # The claim of a plain volume has a finding of its own for a missing folder.
    is_told = missing_data.lacks_folder(volume) and volume.status.phase == "Bound"
    why = annotations.get(FAILURE, "")
    if why and (not is_told or volumes.is_mirrored(volume) or snapshots.is_snapshot_volume(volume)):
        yield Finding(
            f"node {volumes.node_of(volume)} cannot provide {claim}: {why}", describe_hint, is_fatal=False
        )
    if volume.spec.claimRef.uid == UNCONFIRMED:
        problem = f"node {volumes.node_of(volume)} has the data of an earlier cluster's {claim}"
        remedy = (
            f"to give it to the next claim of that name, run {missing_data.confirm_command(volume)}. If you "
            f"do not need it, run `orchestra delete pv {volume.metadata.name}`"
        )
        yield Finding(problem, remedy, is_fatal=False)
    if notice := annotations.get(FOUND):
        remedy = f"check its data; then run `orchestra annotate pv {volume.metadata.name} {FOUND}-`"
        yield Finding(f"{claim}: {notice[0].lower()}{notice[1:]}", remedy, is_fatal=False)
    if volumes.is_mirrored(volume):
        yield from _redundancy_findings(volume, claim, describe_hint)
    if copies.problem:
        yield Finding(f"{claim} is not being copied: {copies.problem}", describe_hint, is_fatal=False)
    if why := annotations.get(NO_FAILOVER):
        yield Finding(f"{claim} cannot fail over: {why}", describe_hint, is_fatal=False)
