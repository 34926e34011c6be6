"""Answers Objects.Kinds from a master's registry."""

from functools import partial
from typing import Any

from orchestra.aio.long_work import compute_in_thread
from orchestra.api.grpc.request_info import custom_named, no_such_resource
from orchestra.base import large_json
from orchestra.base.errors import BadRequest
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.kinds import kind_named
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import api_v1_pb2 as api


async def served_kinds(kinds: Registry, request: api.KindsRequest) -> api.KindsResponse:
    """The kinds that a request asks for. Raises: BadRequest, NotFound."""
    if not request.resource:
        if request.with_schema:
            raise BadRequest("with_schema needs the name of one kind in resource")
        # The other forms of built-in kinds are served only by the REST API.
        wanted = (one for one in kinds.resources() if not one.is_view)
        return api.KindsResponse(
            kinds=[_served(one) for one in wanted if not (request.only_custom and one.stored.is_built_in)]
        )
    built_in = None if request.only_custom else kind_named(request.resource)
    form: Any = Resource(built_in) if built_in else custom_named(kinds, request.resource)
    if form is None:
        raise no_such_resource(request.resource)
    served = _served(form)
    if request.with_schema and not built_in:
        served.schema = await compute_in_thread(partial(_schema_text, form), "schemas")
    return api.KindsResponse(kinds=[served])


def _schema_text(form: Any) -> str:
    return large_json.encoder()(schema_to_json(form.props()))


def _served(form: Any) -> api.ServedKind:
    served = api.ServedKind(
        api_version=form.api_version,
        kind=form.kind,
        plural=form.plural,
        singular=form.singular,
        short_names=form.short_names,
        categories=form.categories,
        namespaced=form.namespaced,
        resource=f"{form.plural}.{form.version}.{form.group}" if form.group else form.plural,
        number=form.stored.number,
    )
    if not form.stored.is_built_in:
        served.subresources.extend(["status"] * form.has_status + ["scale"] * form.scalable)
        for each in form.spec.additionalPrinterColumns:
            served.columns.add(
                name=each.name,
                type=each.type,
                json_path=each.jsonPath,
                priority=each.priority,
                description=each.description,
            )
    return served
