"""The verbs get and list of stored kinds, and the parameters that lists share with watches."""

from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import (
    check_continue_token,
    check_revision_readable,
    parse_resource_version,
    parse_selectors,
)
from orchestra.api.rest.calls import Call
from orchestra.api.rest.rendering import Showing
from orchestra.api.rest.status import invalid_options
from orchestra.base.errors import BadRequest, Invalid
from orchestra.objects.field_selectors import FieldSelector, NameRangeRequirement, parse_field_selector
from orchestra.objects.selectable_fields import check_selectable
from orchestra.pb import meta
from orchestra.store.objects import ObjectStore

NOT_OLDER: Final = "NotOlderThan"
_EXACT: Final = "Exact"


def selection(call: Call) -> dict[str, Any]:
    """Returns the request's selectors as keywords for the ObjectStore. Raises: BadRequest."""
    resource = call.resource
    text = call.query.text("fieldSelector")
    # Every request about a collection has these, whether or not its verb uses them.
    for name in ("limit", "timeoutSeconds"):
        if call.query.number(name) is None and name in call.query:
            raise BadRequest(f"the parameter {name} has to be a whole number, and is empty")
    if call.target.name:
        # The old form of a watch names its object in the path.
        text = f"metadata.name={call.target.name}{',' * bool(text)}{text}"
    if text:
        text = resource.stored_selector(text)
        check_selectable(resource, parse_field_selector(text))
    labels, fields = parse_selectors(resource.stored, call.query.text("labelSelector"), text)
    part, after, up_to = (call.query.text(name) for name in ("nameContains", "keyAfter", "keyUpTo"))
    if part or after or up_to:
        window = NameRangeRequirement(value=part, after=after, up_to=up_to)
        fields = FieldSelector((*(fields.requirements if fields else ()), window))
    return {"labels": labels, "fields": fields}


def forbidden_option(field: str, why: str) -> Invalid:
    """Returns the error for parameters of a list or a watch that do not go together."""
    return invalid_options("ListOptions", field, f"Forbidden: {why}", "FieldValueForbidden")


class Reading:
    """Answers gets and lists from the stored bytes."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects

    async def get(self, call: Call) -> HttpResponse:
        """Answers with the newest state of one object, which is never older than a version that is named."""
        showing = Showing(call, self._objects.clock)
        target = call.target
        kind = call.resource.stored
        if (
            revision := parse_resource_version(call.query.text("resourceVersion"))
        ) > self._objects.store.revision:
            await self._objects.list_encoded(kind, target.namespace, limit=1, revision=revision)
        encoded = await self._objects.get_encoded(kind, target.namespace, target.name, showing.version)
        return await showing.one(encoded)

    async def list(self, call: Call) -> HttpResponse | None:
        """Answers with a page, or without a `limit` with all objects."""
        showing = Showing(call, self._objects.clock, is_list=True)
        query = call.query
        limit = max(query.number("limit") or 0, 0)
        token = query.text("continue")
        revision, exact = list_revision(call, limit, token)
        if query.text("resourceVersion") == "0" and not token:
            # Kubernetes answers this from its cache, whole. Informers ask so, and are spared the pages.
            limit = 0
        await check_continue_token(self._objects, call.resource.stored, call.target.namespace, token)
        if exact:
            await check_revision_readable(
                self._objects, "list", call.resource.stored, call.target.namespace, revision
            )
        page = await self._objects.list_encoded(
            call.resource.stored,
            call.target.namespace,
            limit=limit,
            continue_=token,
            revision=revision,
            exact=exact,
            expiring=True,
            form=showing.version,
            **selection(call),
        )
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return await showing.many(metadata, page.items)


def list_revision(call: Call, limit: int, token: str) -> tuple[int, bool]:
    """Returns the revision that a list asks for, and whether it must be exactly that. Raises: ApiError."""
    version = call.query.text("resourceVersion")
    match = call.query.text("resourceVersionMatch")
    field = "resourceVersionMatch"
    if match and not version:
        raise forbidden_option(field, f"{field} is forbidden unless resourceVersion is provided")
    if match and token:
        raise forbidden_option(field, f"{field} is forbidden when continue is provided")
    if match not in ("", _EXACT, NOT_OLDER):
        why = f'Unsupported value: "{match[:32]}": supported values: "{_EXACT}", "{NOT_OLDER}", ""'
        raise invalid_options("ListOptions", field, why, "FieldValueNotSupported")
    if match == _EXACT and version == "0":
        raise forbidden_option(field, f'{field} "exact" is forbidden for resourceVersion "0"')
    if "sendInitialEvents" in call.query:
        raise forbidden_option("sendInitialEvents", "sendInitialEvents is forbidden for list")
    revision = parse_resource_version(version)
    if revision and token:
        raise BadRequest("specifying resource version is not allowed when using continue")
    # Clients older than resourceVersionMatch ask for an exact version by giving it with a limit.
    return revision, bool(revision) and (match == _EXACT or (not match and limit > 0))
