"""The ClusterTrustBundles that a pod mounts.

The leader sends a node the certificates of each projection as a ConfigMap that is not in the store. So the
node keeps them, updates volumes and starts pods without a master as it does with any other.
"""

import re
from collections.abc import Iterator
from typing import Final

from orchestra.objects.pods import token_volume
from orchestra.pb import core

BUNDLE_BYTES_MAX: Final = 1 << 20
# The keys of such a ConfigMap. It has neither if no bundle matches.
CERTIFICATES: Final = "certificates"
PROBLEM: Final = "problem"
_BLOCK: Final = r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]*)-----END CERTIFICATE-----"


def projected_bundles(pod: core.Pod) -> Iterator[core.ClusterTrustBundleProjection]:
    """Yields the clusterTrustBundle projections in a pod's volumes."""
    for volume in pod.spec.volumes[:]:
        source = volume.volumeSource
        # Nearly every pod has the token's volume, and comparing it is quicker than reading its parts.
        for part in source.projected.sources[:] if source != token_volume.SOURCE else ():
            if part.HasField("clusterTrustBundle"):
                yield part.clusterTrustBundle


def config_name(wanted: core.ClusterTrustBundleProjection) -> str:
    """Returns the name of a projection's ConfigMap. It has a space, so no stored ConfigMap can have it."""
    selector = wanted.labelSelector
    terms = [f"{key}={value}" for key, value in sorted(selector.matchLabels.items())]
    terms += [" ".join((each.key, each.operator, *each.values)) for each in selector.matchExpressions]
    chosen = f" [{','.join(terms)}]" * wanted.HasField("labelSelector")
    return f"clustertrustbundle {wanted.name or wanted.signerName}{chosen}"


def certificates_in(pem: str) -> list[str]:
    """Returns the certificate blocks of a PEM text, normalised so that equal certificates are equal text."""
    bodies = ("\n".join(re.findall(".{1,64}", "".join(body.split()))) for body in re.findall(_BLOCK, pem))
    return [f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n" for body in bodies]
