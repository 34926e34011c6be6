"""The REST handlers for get and list of objects in the store, and the query parameters shared with watches.

Objects stay serialized as protobuf from the store until they are rendered in the client's format.
"""

from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import (
    check_continue_token,
    check_revision_readable,
    parse_resource_version,
    parse_selectors,
    reader_for,
)
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.rendering import ObjectRenderer
from orchestra.api.rest.status import invalid_options
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Invalid
from orchestra.objects.field_selectors import FieldSelector, NameRangeRequirement, parse_field_selector
from orchestra.objects.selectable_fields import check_selectable
from orchestra.pb import meta

# The values of the parameter resourceVersionMatch.
NOT_OLDER_THAN: Final = "NotOlderThan"
_EXACT: Final = "Exact"


def selector_arguments(call: RestCall) -> dict[str, Any]:
    """Returns the request's selectors as the ObjectStore's keyword arguments. Raises: BadRequest."""
    resource = call.resource
    text = call.query.text("fieldSelector")
    # Reject a malformed or empty number, even if the request's verb does not use the parameter.
    for name in ("limit", "timeoutSeconds"):
        if call.query.number(name) is None and name in call.query:
            raise BadRequest(f"the parameter {name} has to be a whole number, and is empty")
    if call.target.name:
        # A legacy watch (/api/v1/watch/...) may name its object in the path.
        by_name = f"metadata.name={call.target.name}"
        text = f"{by_name},{text}" if text else by_name
    if text:
        # Translate the field names of the requested API version to those of the stored form.
        text = resource.stored_selector(text)
        check_selectable(resource, parse_field_selector(text))
    labels, fields = parse_selectors(resource.stored, call.query.text("labelSelector"), text)
    # These parameters are Orchestra's own. They select the objects whose name contains `nameContains`, and
    # for which keyAfter < "NAMESPACE/NAME" <= keyUpTo.
    name_part = call.query.text("nameContains")
    after = call.query.text("keyAfter")
    up_to = call.query.text("keyUpTo")
    if name_part or after or up_to:
        name_range = NameRangeRequirement(value=name_part, after=after, up_to=up_to)
        fields = FieldSelector((*(fields.requirements if fields else ()), name_range))
    return {"labels": labels, "fields": fields}


def forbidden_option(field: str, why: str) -> Invalid:
    """Returns the error for parameters of a list or a watch that do not go together."""
    return invalid_options("ListOptions", field, f"Forbidden: {why}", "FieldValueForbidden")


class ReadHandlers:
    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects

    async def get(self, call: RestCall) -> HttpResponse:
        """Answers with the newest state of one object, which is at least as new as `resourceVersion`."""
        renderer = ObjectRenderer(call, self._objects.clock)
        target = call.target
        kind = call.resource.stored
        revision = parse_resource_version(call.query.text("resourceVersion"))
        if revision > self._objects.store.revision:
            # This server's replica of the store has not reached that revision. `list_encoded` waits until it
            # has, or raises DeadlineExceeded. The listed object is not needed.
            await self._objects.list_encoded(kind, target.namespace, limit=1, revision=revision)
        encoded = await reader_for(self._objects, kind, target.namespace).get_encoded(
            kind, target.namespace, target.name, renderer.conversion_target
        )
        return await renderer.object_response(encoded)

    async def list(self, call: RestCall) -> HttpResponse | None:
        """Answers with one page of objects, or with all objects if the request has no `limit`."""
        renderer = ObjectRenderer(call, self._objects.clock, is_list=True)
        query = call.query
        limit = max(query.number("limit") or 0, 0)
        token = query.text("continue")
        revision, exact = list_revision(call, limit, token)
        if query.text("resourceVersion") == "0" and not token:
            # Kubernetes serves this from its watch cache, and ignores the limit. Informers list this way, and
            # so need only one request.
            limit = 0
        # The two checks below raise Expired for a revision from before the namespace was created, so that a
        # caller cannot read the objects of an earlier namespace of the same name.
        await check_continue_token(self._objects, call.resource.stored, call.target.namespace, token)
        if exact:
            await check_revision_readable(
                self._objects, "list", call.resource.stored, call.target.namespace, revision
            )
        page = await reader_for(self._objects, call.resource.stored, call.target.namespace).list_encoded(
            call.resource.stored,
            call.target.namespace,
            limit=limit,
            continue_=token,
            revision=revision,
            exact=exact,
            # A continue token expires after five minutes, even if its revision has not been compacted.
            expiring=True,
            resource=renderer.conversion_target,
            **selector_arguments(call),
        )
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return await renderer.send_list(metadata, page.items)


def list_revision(call: RestCall, limit: int, token: str) -> tuple[int, bool]:
    """Returns the revision that a list asks for, and whether it must be exactly that. Raises: ApiError."""
    version = call.query.text("resourceVersion")
    match = call.query.text("resourceVersionMatch")
    field = "resourceVersionMatch"
    if match and not version:
        raise forbidden_option(field, f"{field} is forbidden unless resourceVersion is provided")
    if match and token:
        raise forbidden_option(field, f"{field} is forbidden when continue is provided")
    if match not in ("", _EXACT, NOT_OLDER_THAN):
        why = f'Unsupported value: "{match[:32]}": supported values: "{_EXACT}", "{NOT_OLDER_THAN}", ""'
        raise invalid_options("ListOptions", field, why, "FieldValueNotSupported")
    if match == _EXACT and version == "0":
        raise forbidden_option(field, f'{field} "exact" is forbidden for resourceVersion "0"')
    if "sendInitialEvents" in call.query:
        raise forbidden_option("sendInitialEvents", "sendInitialEvents is forbidden for list")
    revision = parse_resource_version(version)
    if revision and token:
        raise BadRequest("specifying resource version is not allowed when using continue")
    # Clients that predate resourceVersionMatch ask for an exact version by passing it together with a limit.
    return revision, bool(revision) and (match == _EXACT or (not match and limit > 0))
