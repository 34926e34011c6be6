"""Shows stored objects as a client asks: whole, in a view, as their metadata alone, or as a Table."""

import json
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, cast

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest import formats
from orchestra.api.rest.calls import Call
from orchestra.api.rest.formats import METADATA, METADATA_LIST, TABLE, Format, Type
from orchestra.api.rest.terraform import as_seen_by
from orchestra.base import large_json
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.codec import to_json
from orchestra.objects.generic.table import cells, column_definitions
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import meta
from orchestra.store.objects.encoding import with_expanded_fields
from orchestra.store.objects.lists.lister import max_encoded_length

_INCLUDED: Final = ("Metadata", "Object", "None")
# A list or a watch shows a longer object in a thread.
LONG_ITEM_BYTES: Final = 16 << 10


def small_table(
    call: Call, form: Format, headers: Sequence[str], rows: Iterable[tuple[Message, Sequence[Any]]]
) -> HttpResponse:
    """Returns a Table for a kind that is not stored. Each row is an object and its cells."""
    listed = [
        {"cells": row, "object": json.loads(formats.typed_json(call.route.type, obj.SerializeToString()))}
        for obj, row in rows
    ]
    cells_of_first = listed[0]["cells"] if listed else headers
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
    head = {"kind": TABLE, "apiVersion": form.as_version, "metadata": {}}
    return call.document({**head, "columnDefinitions": columns, "rows": listed}, form)


class Showing:
    """How one request wants the objects of its resource. Its methods take them in their stored kind."""

    __slots__ = ("_call", "_clock", "_resource", "form", "included", "type")

    def __init__(self, call: Call, clock: Clock, *, is_list: bool = False) -> None:
        """Reads the request's wishes. Raises: BadRequest, NotAcceptable."""
        self._call = call
        self._clock = clock
        self._resource = resource = call.resource
        self.form = form = call.format(TABLE, METADATA_LIST if is_list else METADATA)
        self.included = "Metadata" if form.as_kind else "Object"
        if form.as_kind == TABLE:
            self.included = call.query.text("includeObject") or "Metadata"
            if self.included not in _INCLUDED:
                raise BadRequest(f'unrecognized includeObject value: "{self.included[:32]}"')
        if self.included == "Metadata":
            self.type = formats.metadata_type(form.as_version)
        else:
            custom_list = "" if resource.stored.is_built_in else resource.list_kind
            self.type = Type(resource.api_version, resource.kind, resource.message, custom_list)

    @property
    def version(self) -> Resource | None:
        """The version in which the store is to read custom objects. Their metadata needs no conversion."""
        is_metadata = self.form.as_kind in (METADATA, METADATA_LIST)
        terms = self._call.query.text("fieldSelector").split(",")
        selects_content = any(term and not term.startswith("metadata.") for term in terms)
        return self._resource if selects_content or not is_metadata else None

    def converted(self, encoded: bytes) -> bytes:
        """Returns an encoded object as `type`."""
        resource = self._resource
        if resource.is_view:
            encoded = resource.from_stored(resource.stored.message.FromString(encoded)).SerializeToString()
        return formats.only_metadata(encoded) if self.included == "Metadata" else encoded

    @property
    def has_long_items(self) -> bool:
        """Whether one object may take long to show. A custom object's JSON is stored ready to send."""
        form = self.form
        kind = self._resource.stored
        if kind is CUSTOM_RESOURCE_DEFINITION:
            return form.media != formats.PROTOBUF and self.included == "Object"
        return form.pretty or form.media == formats.YAML or (form.as_kind == TABLE and not kind.is_built_in)

    async def one(self, encoded: bytes, status: int = 200) -> HttpResponse:
        """Returns the response with one encoded object."""
        if estimate_work_bytes(encoded) > OFFLOAD_THRESHOLD_BYTES and (
            self.form.media != formats.PROTOBUF or self._resource.is_view
        ):
            return await compute_in_thread(partial(self._one, encoded, status), "encoding")
        return self._one(encoded, status)

    def _one(self, encoded: bytes, status: int) -> HttpResponse:
        encoded = as_seen_by(self._call.request.header("user-agent"), self._resource.stored, encoded)
        if self.form.as_kind == TABLE:
            body = self.table(encoded)
            if self.form.pretty or self.form.media == formats.YAML:
                body = formats.document(self.form, large_json.loads(body))
        else:
            body = formats.one(self.form, self.type, self.converted(encoded))
        return HttpResponse(status, (("content-type", self.form.media),), body)

    async def written(self, obj: ApiObject, status: int = 200) -> HttpResponse:
        """Returns the response with an object that a write has returned."""
        return await self.one(with_expanded_fields(obj).SerializeToString(), status)

    async def many(self, metadata: meta.ListMeta, items: Sequence[bytes]) -> HttpResponse | None:
        """Answers with a list of encoded objects."""
        if self.form.as_kind == TABLE:
            head = self._head(to_json(metadata), has_columns=True)
            pieces = formats.with_items(self.form, head, "rows", self._rows(items))
        else:
            pieces = formats.many(self.form, self.type, metadata, lambda: map(self.converted, items))
        is_long = self.has_long_items or max_encoded_length(items) > LONG_ITEM_BYTES
        return await self._call.send(self.form.media, pieces, is_long=is_long)

    def table(self, encoded: bytes, *, has_columns: bool = True, has_row: bool = True) -> bytes:
        """Returns a Table of one object as compact JSON. A watch sends the columns only once."""
        version = self._resource.stored.message.FromString(encoded).metadata.resourceVersion
        head = self._head({"resourceVersion": version}, has_columns)
        return b"".join(formats.with_items(formats.Format(), head, "rows", self._rows([encoded] * has_row)))[
            :-1
        ]

    def _head(self, metadata: dict[str, Any], has_columns: bool) -> dict[str, Any]:
        return {
            "kind": TABLE,
            "apiVersion": self.form.as_version,
            "metadata": metadata,
            "columnDefinitions": self._columns() if has_columns else None,
        }

    def _columns(self) -> list[dict[str, Any]]:
        resource: Any = self._resource
        return (
            column_definitions(resource.stored)
            if resource.stored.is_built_in
            else list(resource.columns.definitions)
        )

    def _rows(self, items: Iterable[bytes]) -> Iterator[bytes]:
        kind = self._resource.stored
        now_ns = self._clock.wall_ns()
        cells_of = partial(cells, kind) if kind.is_built_in else cast("Any", self._resource).columns.cells
        for encoded in items:
            row = json.dumps(cells_of(kind.message.FromString(encoded), now_ns), separators=(",", ":"))
            included = (
                b"null" if self.included == "None" else formats.typed_json(self.type, self.converted(encoded))
            )
            yield b'{"cells":%b,"object":%b}' % (row.encode(), included)
