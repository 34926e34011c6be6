"""The annotation by which an Ingress or one of Traefik's objects lets other namespaces use what it
protects.
"""

import re
from collections.abc import Iterable
from typing import Final

TRUSTED_NAMESPACES_ANNOTATION: Final = "orchestra.dev/trusted-namespaces"


def trusting_command(namespace: str, resource: str, trusted: Iterable[str]) -> str:
    """Returns the command that sets the annotation of an object. `resource` has the form TYPE/NAME."""
    # Users paste the command into a shell, so it must not contain any other text of an annotation.
    names = sorted({each for each in trusted if re.fullmatch("[-a-z0-9]{1,63}", each)})
    annotation = f"{TRUSTED_NAMESPACES_ANNOTATION}={','.join(names)}"
    return f"kubectl annotate --overwrite -n {namespace} {resource} {annotation}"
