"""Gives each replica of a StatefulSet or an Indexed Job its own claims, as Compose's anonymous volumes need.

The pod template names the claims of the first replica, and an annotation of the workload those of the others.
Unlike volumeClaimTemplates, this also works in a Job, can take over an existing claim, and changes no pod
when the workload is scaled.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.pb import core, meta

# A JSON object. For each such claim in the template, it lists the claims of the second and later replicas.
REPLICA_CLAIMS: Final = "orchestra.dev/compose-replica-claims"


def format_replica_claims(claims: Mapping[str, Sequence[str]]) -> str:
    return json.dumps(claims, sort_keys=True)


def replica_claims_of(workload: meta.ObjectMeta) -> dict[str, list[str]]:
    """Returns the value of REPLICA_CLAIMS. A damaged one counts as empty."""
    try:
        parsed = json.loads(workload.annotations.get(REPLICA_CLAIMS, "{}"))
        return {first: [str(each) for each in others] for first, others in parsed.items()}
    except (ValueError, TypeError, AttributeError, RecursionError):
        return {}


def default_claim_name(first: str, index: int) -> str:
    """Returns the usual name of a replica's claim. `index` counts from 0, and the name as Compose does."""
    return f"{first}-{index + 1}"


def use_own_claims(spec: core.PodSpec, workload: meta.ObjectMeta, index: int) -> None:
    """Replaces the first replica's claims. A replica that has none yet waits for one of the usual name."""
    if not index or REPLICA_CLAIMS not in workload.annotations:
        return
    claims = replica_claims_of(workload)
    for volume in spec.volumes:
        source = volume.volumeSource.persistentVolumeClaim
        others = claims.get(source.claimName)
        if others is not None:
            is_listed = index <= len(others)
            source.claimName = others[index - 1] if is_listed else default_claim_name(source.claimName, index)
