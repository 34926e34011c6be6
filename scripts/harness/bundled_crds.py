"""Makes CustomResourceDefinition objects of the definitions that Orchestra serves without any."""

from typing import Any

from orchestra.apiserver.bundled import bundled_crd
from orchestra.objects.codec import to_manifest


def gateway_crd(plural: str) -> dict[str, Any]:
    """Returns the manifest of a bundled kind of the Gateway API, with its schemas but without its checks."""
    return to_manifest(bundled_crd(plural))
