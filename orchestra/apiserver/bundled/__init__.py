"""The definitions that come with Orchestra: the Gateway API, and VolumeSnapshots.

A master serves the kind of a bundled definition as long as the cluster has no CRD of the same name. A bundled
definition is never stored as a CRD object, so a user or a Helm chart can create the real CRD at any time
without a conflict over its ownership. That CRD then takes over the kind's objects.

The names and versions are needed at every start. The schemas are built when a request first needs one.
"""

from functools import partial
from typing import TYPE_CHECKING

from orchestra.apiserver.bundled.kinds import crds_without_schemas
from orchestra.objects.custom import CustomDefinition
from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.objects.custom.declared import Schema


def bundled_definitions() -> list[CustomDefinition]:
    return [CustomDefinition(crd, partial(_schema, crd.spec.names.kind)) for crd in crds_without_schemas()]


def bundled_crd(plural: str) -> apiextensions.CustomResourceDefinition:
    """Returns a bundled definition as a CRD that can be installed. It lacks the checks, which are Python."""
    [crd] = [each for each in crds_without_schemas() if each.spec.names.plural == plural]
    for version in crd.spec.versions:
        version.schema.openAPIV3Schema.CopyFrom(_schema(crd.spec.names.kind, version.name).props())
    return crd


def _schema(kind: str, version: str) -> "Schema":
    from orchestra.apiserver.bundled.schemas import schema_of

    return schema_of(kind, version)
