"""API discovery for gRPC clients: builds the response of the method `Kinds` of the service `Objects`."""

from functools import partial
from typing import TYPE_CHECKING, cast

from orchestra.aio.long_work import compute_in_thread
from orchestra.api.grpc.request_info import find_custom_version, no_such_resource
from orchestra.base import large_json
from orchestra.base.errors import BadRequest
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.kinds import kind_named
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import api_v1_pb2 as api

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion


async def served_kinds(kinds: Registry, request: api.KindsRequest) -> api.KindsResponse:
    """Returns all served kinds, or only one if `request.resource` has its name, such as "pods".

    Raises: BadRequest, NotFound.
    """
    if not request.resource:
        if request.with_schema:
            raise BadRequest("with_schema needs the name of one kind in resource")
        # Views are served only by the REST API.
        resources = (each for each in kinds.resources() if not each.is_view)
        return api.KindsResponse(
            kinds=[
                _served_kind_message(each)
                for each in resources
                if not (request.only_custom and each.stored.is_built_in)
            ]
        )
    built_in = None if request.only_custom else kind_named(request.resource)
    resource = Resource(built_in) if built_in else find_custom_version(kinds, request.resource)
    if resource is None:
        raise no_such_resource(request.resource)
    served = _served_kind_message(resource)
    if request.with_schema and not built_in:
        version = cast("CustomVersion", resource)
        served.schema = await compute_in_thread(partial(_schema_text, version), queue_name="schemas")
    return api.KindsResponse(kinds=[served])


def _schema_text(version: "CustomVersion") -> str:
    """Returns the OpenAPI schema of a custom kind's version, as JSON."""
    # Unlike `json.dumps`, this encoder lets other threads run while it encodes a large document.
    to_json_text = large_json.encoder()
    return to_json_text(schema_to_json(version.props()))


def _served_kind_message(resource: Resource) -> api.ServedKind:
    served = api.ServedKind(
        api_version=resource.api_version,
        kind=resource.kind,
        plural=resource.plural,
        singular=resource.singular,
        short_names=resource.short_names,
        categories=resource.categories,
        namespaced=resource.namespaced,
        resource=f"{resource.plural}.{resource.version}.{resource.group}"
        if resource.group
        else resource.plural,
        # 0 for a custom kind.
        number=resource.stored.number,
    )
    if not resource.stored.is_built_in:
        # An `isinstance` check would have to import `CustomVersion`, even in a cluster without custom kinds.
        version = cast("CustomVersion", resource)
        if version.has_status:
            served.subresources.append("status")
        if version.scalable:
            served.subresources.append("scale")
        for each in version.spec.additionalPrinterColumns:
            served.columns.add(
                name=each.name,
                type=each.type,
                json_path=each.jsonPath,
                priority=each.priority,
                description=each.description,
            )
    return served
