"""The names, versions and table columns of the bundled kinds."""

from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

from orchestra.objects.network import gateways
from orchestra.objects.volumes import snapshots
from orchestra.pb import apiextensions

_Crd: TypeAlias = apiextensions.CustomResourceDefinition
_Column: TypeAlias = apiextensions.CustomResourceColumnDefinition

# A CRD in a group under k8s.io must link to the review that approved its API.
_APPROVAL: Final = "api-approved.kubernetes.io"


def crds_without_schemas() -> list[_Crd]:
    return [*_gateway_crds(), *_snapshot_crds()]


def _column(name: str, path: str, json_type: str = "string", description: str | None = None) -> _Column:
    return _Column(name=name, jsonPath=path, type=json_type, description=description)


def _age() -> _Column:
    return _column("Age", ".metadata.creationTimestamp", "date")


def _condition(name: str) -> _Column:
    return _column(name, f'.status.conditions[?(@.type=="{name}")].status')


def _crd(
    group: str,
    kind: str,
    plural: str,
    columns: Sequence[_Column],
    *,
    short_names: Sequence[str] = (),
    scope: str = "Namespaced",
    has_status: bool = True,
    served: Sequence[str] = ("v1",),
    storage: str = "v1",
    retired: Sequence[str] = (),
) -> _Crd:
    """Returns a CRD. Its `retired` versions are not served, but stored objects in them stay readable."""
    crd = _Crd()
    crd.metadata.name = f"{plural}.{group}"
    crd.spec.group = group
    crd.spec.scope = scope
    crd.spec.conversion.strategy = "None"
    crd.spec.names.CopyFrom(
        apiextensions.CustomResourceDefinitionNames(
            kind=kind, listKind=f"{kind}List", singular=kind.lower(), plural=plural, shortNames=short_names
        )
    )
    for name in (*served, *retired):
        version = crd.spec.versions.add(
            name=name,
            served=name in served,
            storage=name == storage,
            deprecated=True if name in retired else None,
            additionalPrinterColumns=columns,
        )
        version.subresources.SetInParent()
        if has_status:
            version.subresources.status.SetInParent()
    return crd


def _gateway_crds() -> Iterator[_Crd]:
    group = gateways.GROUP
    with_beta = ("v1", "v1beta1")
    hostnames = _column("Hostnames", ".spec.hostnames")
    policies = _crd(
        group,
        "BackendTLSPolicy",
        "backendtlspolicies",
        [_age()],
        short_names=["btlspolicy"],
        retired=["v1alpha3"],
    )
    policies.metadata.labels[f"{group}/policy"] = "Direct"
    policies.spec.versions[1].ClearField("additionalPrinterColumns")
    class_columns = [
        _column("Controller", ".spec.controllerName"),
        _condition("Accepted"),
        _age(),
        _Column(name="Description", jsonPath=".spec.description", type="string", priority=1),
    ]
    gateway_columns = [
        _column("Class", ".spec.gatewayClassName"),
        _column("Address", ".status.addresses[*].value"),
        _condition("Programmed"),
        _age(),
    ]
    set_columns = [_condition("Accepted"), _condition("Programmed"), _age()]
    for crd in (
        policies,
        _crd(
            group,
            "GatewayClass",
            "gatewayclasses",
            class_columns,
            short_names=["gc"],
            scope="Cluster",
            served=with_beta,
        ),
        _crd(group, "Gateway", "gateways", gateway_columns, short_names=["gtw"], served=with_beta),
        _crd(group, "GRPCRoute", "grpcroutes", [hostnames, _age()]),
        _crd(group, "HTTPRoute", "httproutes", [hostnames, _age()], served=with_beta),
        _crd(group, "ListenerSet", "listenersets", set_columns, short_names=["lset"]),
        _crd(
            group,
            "ReferenceGrant",
            "referencegrants",
            [_age()],
            short_names=["refgrant"],
            has_status=False,
            served=with_beta,
            storage="v1beta1",
        ),
        _crd(group, "TCPRoute", "tcproutes", [_age()], retired=["v1alpha2"]),
        _crd(group, "TLSRoute", "tlsroutes", [_age()], retired=["v1alpha2", "v1alpha3"]),
        _crd(group, "UDPRoute", "udproutes", [_age()], retired=["v1alpha2"]),
    ):
        crd.spec.names.categories.append("gateway-api")
        crd.metadata.annotations[_APPROVAL] = "https://github.com/kubernetes-sigs/gateway-api/pull/4530"
        crd.metadata.annotations[f"{group}/bundle-version"] = gateways.RELEASE
        crd.metadata.annotations[f"{group}/channel"] = "standard"
        yield crd


def _snapshot_crds() -> Iterator[_Crd]:
    ready = _column("ReadyToUse", ".status.readyToUse", "boolean", "Whether a volume can be made from it.")
    on_deletion = "Whether the data is deleted with the VolumeSnapshot."
    class_columns = [
        _column("Driver", ".driver"),
        _column("DeletionPolicy", ".deletionPolicy", description=on_deletion),
        _age(),
    ]
    content_columns = [
        ready,
        _column("RestoreSize", ".status.restoreSize", "integer", "The bytes that a restored volume needs."),
        _column("DeletionPolicy", ".spec.deletionPolicy", description=on_deletion),
        _column("Driver", ".spec.driver", description="The driver that holds the data."),
        _column("VolumeSnapshotClass", ".spec.volumeSnapshotClassName", description="Its class."),
        _column("VolumeSnapshot", ".spec.volumeSnapshotRef.name", description="The snapshot that uses it."),
        _column(
            "VolumeSnapshotNamespace",
            ".spec.volumeSnapshotRef.namespace",
            description="That snapshot's namespace.",
        ),
        _age(),
    ]
    snapshot_columns = [
        ready,
        _column("SourcePVC", ".spec.source.persistentVolumeClaimName", description="The claim it copies."),
        _column(
            "SourceSnapshotContent",
            ".spec.source.volumeSnapshotContentName",
            description="The existing content that it adopts.",
        ),
        _column("RestoreSize", ".status.restoreSize", description="The size that a restored volume needs."),
        _column("SnapshotClass", ".spec.volumeSnapshotClassName", description="Its class."),
        _column("SnapshotContent", ".status.boundVolumeSnapshotContentName", description="Its content."),
        _column("CreationTime", ".status.creationTime", "date", "When the data was captured."),
        _age(),
    ]
    for kind, plural, columns, short_names, review in (
        (snapshots.SNAPSHOT_CLASS, "volumesnapshotclasses", class_columns, ["vsclass", "vsclasses"], 814),
        (snapshots.CONTENT, "volumesnapshotcontents", content_columns, ["vsc", "vscs"], 955),
        (snapshots.SNAPSHOT, "volumesnapshots", snapshot_columns, ["vs"], 814),
    ):
        crd = _crd(
            snapshots.GROUP,
            kind,
            plural,
            columns,
            short_names=short_names,
            scope="Namespaced" if kind == snapshots.SNAPSHOT else "Cluster",
            has_status=kind != snapshots.SNAPSHOT_CLASS,
            retired=["v1beta1"],
        )
        crd.metadata.annotations[_APPROVAL] = (
            f"https://github.com/kubernetes-csi/external-snapshotter/pull/{review}"
        )
        yield crd
