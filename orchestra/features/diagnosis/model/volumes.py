"""The problems that the control plane records in the annotations of provisioned volumes. It is pure."""

from collections.abc import Iterator, Sequence

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.drbd_support import why_no_pair
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, claim_of
from orchestra.objects.volumes.matching import UNCONFIRMED
from orchestra.objects.volumes.versions import FAILURE, FOUND
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core, storage

# The end of a problem's id, its cause and its remedy, which is "" to see the object's description.
_Fault = tuple[str, str, str]


def claim_name(volume: storage.PersistentVolume) -> ObjectName | None:
    """Returns the claim to which a volume is bound."""
    if volume.status.phase != "Bound" or snapshots.is_snapshot_volume(volume):
        return None
    return ObjectName(*claim_of(volume), PERSISTENT_VOLUME_CLAIM.kind)


def volume_problems(volume: storage.PersistentVolume, *, has_node: bool = True) -> Iterator[Problem]:
    """Yields that a volume is unavailable, was recovered, or cannot be copied or fail over."""
    if not volumes.node_of(volume) or volumes.is_marked_for_erasure(volume):
        return
    claim = claim_name(volume)
    subject = claim or ObjectName.of(volume)
    words = f"pvc -n {claim.namespace} {claim.name}" if claim else f"pv {subject.name}"
    for aspect, cause, remedy in _faults(volume, has_node=has_node):
        yield Problem(
            f"{subject.kind.lower()}/{subject.name}/{aspect}",
            Severity.PROBLEM,
            cause,
            remedy or f"see `orchestra describe {words}`",
            subject=subject,
        )


def mirror_setup_problems(nodes: Sequence[core.Node], masters: int) -> Iterator[Problem]:
    """Yields what a cluster that uses mirrored volumes lacks for them. `masters` is 0 if it is unknown."""
    why = why_no_pair(nodes)
    if nodes and why:
        remedy = (
            "run `orchestra fleet up --mirrored --fix`, or on each node "
            "`sudo orchestra doctor --mirrored --fix`"
        )
        remedy = remedy if len(nodes) > 1 else "add a second node"
        yield Problem("mirrors/nodes", Severity.WARNING, why, remedy, is_quiet=True)
    if masters == 1:
        yield Problem(
            "mirrors/masters",
            Severity.WARNING,
            "the cluster has one master: if it fails together with one node of a mirrored volume, the volume "
            "neither accepts writes nor fails over until the master is back",
            "run three masters, or keep the master on a machine that has no copies",
            is_quiet=True,
        )


def _faults(volume: storage.PersistentVolume, *, has_node: bool) -> Iterator[_Fault]:
    namespace, name = claim_of(volume)
    node = volumes.node_of(volume)
    annotations = volume.metadata.annotations
    is_mirrored = volumes.is_mirrored(volume)
    claim = f"claim {namespace}/{name}"
    if snapshots.is_snapshot_volume(volume):
        claim = f"VolumeSnapshot data {volume.metadata.name}"
    # `missing_data` has the claims of other volumes whose node or folder is gone.
    if is_mirrored and not has_node and claim_name(volume):
        restore = missing_data.restore_command(namespace, name)
        remedy = f"unless it has a copy on another node, run {restore}"
        yield "lost", f"{claim} was on node {node}, which no longer exists", remedy
    is_missing_data = missing_data.lacks_folder(volume) and claim_name(volume) and not is_mirrored
    why = annotations.get(FAILURE)
    if why and not is_missing_data:
        yield "unavailable", f"node {node} cannot provide {claim}: {why}", missing_data.in_use_remedy(why)
    if why := annotations.get(snapshots.COPY_PROBLEM):
        yield "source", f"{claim} cannot be copied from its source: {why}", ""
    try:
        copies = read_copies(volume)
    except BadRequest as error:
        yield "record", error.message, "undo the change to that annotation"
        return
    if volume.spec.claimRef.uid == UNCONFIRMED:
        remedy = (
            f"to give it to the next claim of that name, run {missing_data.confirm_command(volume)}. If you "
            f"do not need it, run `orchestra delete pv {volume.metadata.name}`"
        )
        yield "unconfirmed", f"node {node} has the data of an earlier cluster's {claim}", remedy
    if notice := annotations.get(FOUND):
        remedy = f"check its data; then run `orchestra annotate pv {volume.metadata.name} {FOUND}-`"
        yield "found", f"{claim}: {notice[0].lower()}{notice[1:]}", remedy
    if is_mirrored:
        yield from _redundancy_faults(volume, claim)
    if copies.problem:
        yield "copies", f"{claim} is not being copied: {copies.problem}", ""
    if why := annotations.get(NO_FAILOVER):
        yield "failover", f"{claim} cannot fail over: {why}", ""


def _redundancy_faults(volume: storage.PersistentVolume, claim: str) -> Iterator[_Fault]:
    from orchestra.objects.volumes import drbd
    from orchestra.objects.volumes.drbd_readiness import record_of

    why = drbd.why_not_redundant(volume)
    # Without the annotation DEGRADED, the controller has not looked at the current record yet.
    is_starting = why.startswith(drbd.CONNECTING) or drbd.DEGRADED not in volume.metadata.annotations
    # A new volume has no data to lose while its nodes connect.
    if why and not (is_starting and not record_of(volume).is_formatted):
        is_recovering = why.startswith((drbd.CONNECTING, drbd.RESYNCHRONIZING))
        remedy = f"keep node {volumes.node_of(volume)} running until that is done" if is_recovering else ""
        yield "redundancy", f"{claim} is not redundant: {why}", remedy
    for node in volumes.listed_nodes(volume, drbd.OVERWRITTEN_ON):
        folder = f"{volumes.home_of(volume)}/{drbd.OVERWRITTEN_FOLDER}"
        place = folder if folder.startswith("/") else f"{folder} in its data directory"
        yield (
            f"overwritten/{node}",
            f"the two copies of {claim} differed, and node {node} keeps its overwritten data in {place}",
            'check the files as in "When the copies differ" in docs/how-to/mirrored-volumes.md, '
            "and then delete that folder",
        )
