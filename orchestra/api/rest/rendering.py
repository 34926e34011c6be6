"""Renders stored objects for a REST response: in full, as PartialObjectMetadata, or as a Table for kubectl.

`encoded` always is an object as serialized protobuf. Objects of a built-in kind are converted to a view here,
such as the HorizontalPodAutoscaler of `autoscaling/v1`. Custom objects are converted by the store.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest import formats
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.formats import (
    PARTIAL_METADATA,
    PARTIAL_METADATA_LIST,
    TABLE,
    BodyType,
    ResponseFormat,
)
from orchestra.api.rest.terraform import without_hidden_annotations
from orchestra.apiserver.lists.lister import max_encoded_length
from orchestra.base import large_json
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.codec import to_json
from orchestra.objects.generic.table import column_definitions, rows
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion

# The values of the parameter includeObject: how much of its object each row of a Table contains.
_INCLUDE_OBJECT_VALUES: Final = ("Metadata", "Object", "None")
# A list or a watch renders an object in a thread if its protobuf is larger than this.
LARGE_OBJECT_BYTES: Final = 16 << 10


def simple_table(
    call: RestCall,
    response_format: ResponseFormat,
    headers: Sequence[str],
    rows: Iterable[tuple[Message, Sequence[object]]],
) -> HttpResponse:
    """Returns a Table for a kind that is not stored, such as Scale. Each row is an object and its cells."""
    body_type = call.route.type
    table_rows = [
        {"cells": row, "object": json.loads(formats.typed_json(body_type, obj.SerializeToString()))}
        for obj, row in rows
    ]
    # The cells of the first row determine the types of the columns.
    cells_of_first = table_rows[0]["cells"] if table_rows else headers
    columns = [
        {
            "name": header,
            "type": "integer" if isinstance(cell, int) else "string",
            "format": "name" if header == "Name" else "",
            "description": "",
            "priority": 0,
        }
        for header, cell in zip(headers, cells_of_first, strict=True)
    ]
    head = {"kind": TABLE, "apiVersion": response_format.as_version, "metadata": {}}
    return call.document_response({**head, "columnDefinitions": columns, "rows": table_rows}, response_format)


class ObjectRenderer:
    """Renders the objects of one request in the format that it asks for.

    Its methods take objects in the message type in which they are stored.
    """

    __slots__ = ("_call", "_clock", "_resource", "included", "response_format", "type")

    def __init__(self, call: RestCall, clock: Clock, *, is_list: bool = False) -> None:
        """Negotiates the format. Raises: BadRequest, NotAcceptable."""
        self._call = call
        self._clock = clock
        self._resource = resource = call.resource
        self.response_format = response_format = call.negotiate_format(
            TABLE, PARTIAL_METADATA_LIST if is_list else PARTIAL_METADATA
        )
        # How much of each object the response contains: one of _INCLUDE_OBJECT_VALUES.
        self.included = "Metadata" if response_format.as_kind else "Object"
        if response_format.as_kind == TABLE:
            self.included = call.query.text("includeObject") or "Metadata"
            if self.included not in _INCLUDE_OBJECT_VALUES:
                raise BadRequest(f'unrecognized includeObject value: "{self.included[:32]}"')
        # `type` is the type of each object in the response.
        if self.included == "Metadata":
            self.type = formats.metadata_type(response_format.as_version)
        else:
            # A CustomResourceDefinition names the kind of its lists, in `spec.names.listKind`.
            list_kind = "" if resource.stored.is_built_in else resource.list_kind
            self.type = BodyType(
                resource.api_version, resource.kind, resource.message, custom_list_kind=list_kind
            )

    @property
    def conversion_target(self) -> Resource | None:
        """The API version to which the store must convert custom objects, or None if it need not.

        Metadata is the same in all versions. So no conversion is needed if the response has only metadata,
        and the field selector, if any, tests only fields of `metadata`.
        """
        is_metadata = self.response_format.as_kind in (PARTIAL_METADATA, PARTIAL_METADATA_LIST)
        terms = self._call.query.text("fieldSelector").split(",")
        selects_content = any(term and not term.startswith("metadata.") for term in terms)
        return self._resource if selects_content or not is_metadata else None

    def convert(self, encoded: bytes) -> bytes:
        """Converts a stored object to `self.type`. Both are serialized protobuf."""
        resource = self._resource
        if resource.is_view:
            encoded = resource.from_stored(resource.stored.message.FromString(encoded)).SerializeToString()
        return formats.only_metadata(encoded) if self.included == "Metadata" else encoded

    @property
    def is_slow_to_render(self) -> bool:
        """Whether even a small object may take so long to render that `send_list` should use a thread."""
        response_format = self.response_format
        kind = self._resource.stored
        if kind is CUSTOM_RESOURCE_DEFINITION:
            # Converting a CustomResourceDefinition's OpenAPI schema from protobuf is slow.
            return response_format.media_type != formats.PROTOBUF and self.included == "Object"
        return (
            response_format.pretty
            or response_format.media_type == formats.YAML
            or (response_format.as_kind == TABLE and not kind.is_built_in)
        )

    async def object_response(self, encoded: bytes, status: int = 200) -> HttpResponse:
        """Returns the response with one encoded object."""
        if estimate_work_bytes(encoded) > OFFLOAD_THRESHOLD_BYTES and (
            self.response_format.media_type != formats.PROTOBUF or self._resource.is_view
        ):
            render = partial(self._render_response, encoded, status)
            return await compute_in_thread(render, queue_name="encoding")
        return self._render_response(encoded, status)

    def _render_response(self, encoded: bytes, status: int) -> HttpResponse:
        # If the client is Terraform, this omits the annotations that Orchestra adds, because Terraform would
        # plan to remove them. The store keeps them.
        encoded = without_hidden_annotations(
            self._call.request.header("user-agent"), self._resource.stored, encoded
        )
        if self.response_format.as_kind == TABLE:
            body = self.table(encoded)
            if self.response_format.pretty or self.response_format.media_type == formats.YAML:
                body = formats.encode_document(self.response_format, large_json.loads(body))
        else:
            body = formats.encode_object(self.response_format, self.type, self.convert(encoded))
        return HttpResponse(status, (("content-type", self.response_format.media_type),), body)

    async def write_response(self, obj: ApiObject, status: int = 200) -> HttpResponse:
        """Returns the response to a write request. `obj` is the object that the store has returned."""
        # Clients need managedFields as standard FieldsV1, not in the store's compact encoding.
        return await self.object_response(with_expanded_fields(obj).SerializeToString(), status)

    async def send_list(self, metadata: meta.ListMeta, items: Sequence[bytes]) -> HttpResponse | None:
        """Answers with a list of encoded objects. Returns None if it has streamed the response itself."""
        if self.response_format.as_kind == TABLE:
            head = self._table_head(to_json(metadata), has_columns=True)
            pieces = formats.encode_document_with_items(self.response_format, head, "rows", self._rows(items))
        else:
            pieces = formats.encode_list(
                self.response_format, self.type, metadata, lambda: map(self.convert, items)
            )
        is_slow = self.is_slow_to_render or max_encoded_length(items) > LARGE_OBJECT_BYTES
        return await self._call.send_body(self.response_format.media_type, pieces, is_slow=is_slow)

    def table(self, encoded: bytes, *, has_columns: bool = True, needs_metadata: bool = False) -> bytes:
        """Returns a Table of one object as compact JSON, without a final line break.

        A watch sends the columns only with its first event. `needs_metadata` overrides includeObject=None.
        """
        version = self._resource.stored.message.FromString(encoded).metadata.resourceVersion
        head = self._table_head({"resourceVersion": version}, has_columns)
        row = self._rows([encoded], needs_metadata=needs_metadata)
        return b"".join(formats.encode_document_with_items(formats.ResponseFormat(), head, "rows", row))[:-1]

    def _table_head(self, metadata: dict[str, Any], has_columns: bool) -> dict[str, Any]:
        """Returns all fields of a Table except its rows."""
        return {
            "kind": TABLE,
            "apiVersion": self.response_format.as_version,
            "metadata": metadata,
            "columnDefinitions": self._columns() if has_columns else None,
        }

    def _columns(self) -> list[dict[str, Any]]:
        resource = self._resource
        if resource.stored.is_built_in:
            return column_definitions(resource.stored)
        return list(cast("CustomVersion", resource).columns.definitions)

    def _rows(self, items: Sequence[bytes], *, needs_metadata: bool = False) -> Iterator[bytes]:
        kind = self._resource.stored
        now_ns = self._clock.wall_ns()
        objects: Iterator[Any] = map(kind.message.FromString, items)
        all_cells: Iterable[Sequence[object]]
        if kind.is_built_in:
            all_cells = rows(kind, objects, now_ns)
        else:
            columns = cast("CustomVersion", self._resource).columns
            all_cells = (columns.cells(obj, now_ns) for obj in objects)
        for encoded, cells in zip(items, all_cells, strict=True):
            if self.included != "None":
                included = formats.typed_json(self.type, self.convert(encoded))
            elif needs_metadata:
                metadata_type = formats.metadata_type(self.response_format.as_version)
                included = formats.typed_json(metadata_type, formats.only_metadata(encoded))
            else:
                included = b"null"
            yield b'{"cells":%b,"object":%b}' % (json.dumps(cells, separators=(",", ":")).encode(), included)
