"""The faults of a cluster's volumes, as a pure function of what the masters have noted on them."""

from collections.abc import Iterator, Sequence

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.findings.finding import Finding
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, claim_of
from orchestra.objects.volumes.versions import FAILURE, FOUND
from orchestra.pb import storage


def volume_findings(found: Sequence[storage.PersistentVolume]) -> Iterator[Finding]:
    """Yields a finding for each volume that is missing, was found, or is less safe than its class says."""
    for volume in found:
        if volumes.node_of(volume) and not volumes.is_to_erase(volume):
            yield from _findings(volume)


def _findings(volume: storage.PersistentVolume) -> Iterator[Finding]:
    (namespace, name), annotations = claim_of(volume), volume.metadata.annotations
    claim = f"claim {namespace}/{name}"
    see = f"see `orchestra describe pvc -n {namespace} {name}`"
    try:
        copies = read_copies(volume)
    except BadRequest as error:
        yield Finding(error.message, "take back the change that was made to it", False)
        return
    if why := annotations.get(FAILURE):
        yield Finding(f"node {volumes.node_of(volume)} cannot provide {claim}: {why}", see, False)
    if found := annotations.get(FOUND):
        remedy = f"check its data; then run `orchestra annotate pv {volume.metadata.name} {FOUND}-`"
        yield Finding(f"{claim}: {found[0].lower()}{found[1:]}", remedy, False)
    if copies.problem:
        yield Finding(f"{claim} is not being copied: {copies.problem}", see, False)
    if why := annotations.get(NO_FAILOVER):
        yield Finding(f"{claim} cannot fail over: {why}", see, False)
