"""The version that masters and nodes show to programs that are written for Kubernetes."""

from typing import Final

import orchestra

# The release of Kubernetes whose API the masters serve.
KUBERNETES_VERSION: Final = "1.34.3"
_BETWEEN: Final = "+orchestra."
# A semantic version. Charts and operators ignore what follows the plus when they compare it.
SHOWN_VERSION: Final = f"v{KUBERNETES_VERSION}{_BETWEEN}{orchestra.__version__}"


def release_in(shown: str) -> str:
    """Returns Orchestra's own version in a node's `kubeletVersion`. Up to 0.4.0 that had nothing else."""
    return shown.rpartition(_BETWEEN)[2].removeprefix("v")
