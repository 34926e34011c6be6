"""Converts custom objects between the messages of the Objects gRPC service and their stored form.

A custom object's *content* is all of its fields except apiVersion, kind and metadata. The stored form is the
message `custom.CustomObject`, which keeps the content as JSON. In the service's `api.CustomObject` it is
either JSON text (the field `json`) or a protobuf Struct (the field `fields`), as the client chooses.

This module is imported at the first request for a custom kind.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeVar, cast

from google.protobuf.struct_pb2 import Value

from orchestra.api.grpc import wire
from orchestra.api.grpc.representation import ObjectRepresentation
from orchestra.apiserver import ObjectEvent, ObjectStore, WriteOptions
from orchestra.apiserver.admission.contract import run_in_thread_if_long
from orchestra.apiserver.verbs.patching import parse_patch
from orchestra.base import large_json
from orchestra.base.errors import BadRequest, NotFound, invalid, too_many_values
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.codec.content import ENVELOPE, encoded_content
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.custom import CustomVersion
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.patches import merge_patch
from orchestra.objects.syntax.json_values import load_json
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import custom
from orchestra.security.access.calls import CALLER

# The limits of content that is sent as a Struct. Protobuf's parsers refuse more than 100 levels of nested
# messages, and each level of a Struct takes three.
_STRUCT_LEVELS_MAX: Final = 25
_STRUCT_VALUES_MAX: Final = 20_000

T = TypeVar("T")


class CustomRepresentation(ObjectRepresentation):
    """The representation of one served version of a custom kind, for one request."""

    version: CustomVersion

    def __init__(self, objects: ObjectStore, version: Resource, request: Any) -> None:
        super().__init__(version.stored)
        self._objects = objects
        self.version = cast(CustomVersion, version)
        sent = getattr(request, "object", None)
        # Whether responses carry the content as a Struct. A request that has an object is answered in the
        # format of that object.
        self._as_struct = (
            getattr(request, "as_struct", False) if sent is None else sent.custom.HasField("fields")
        )
        if version.warning:
            # The version is deprecated.
            CALLER.get().warn(version.warning)

    def write_options(self, request: Any) -> WriteOptions:
        return replace(super().write_options(request), kubernetes_wording=True, resource=self.version)

    def check_subresource(self, subresource: str, name: str) -> None:
        if subresource and not (subresource == "status" and self.version.has_status):
            resource = self.kind.resource
            raise NotFound(f'{resource} have no subresource "{subresource[:64]}"', kind=resource, name=name)

    async def check_patch(self, request: api.PatchRequest) -> None:
        def check() -> None:
            patch = parse_patch(request.patch)
            if isinstance(patch, dict):
                # A null in a patch removes a field, which is allowed even if the schema lacks that field.
                # Applying the patch to an empty object drops the nulls, so that they are not refused.
                self._refuse_unknown(merge_patch({}, patch), request.name)

        if (
            request.type in (api.PatchRequest.MERGE, api.PatchRequest.APPLY)
            and request.subresource != "scale"
        ):
            await self._run_schema_step(estimate_work_bytes(request.patch), check)

    async def from_request(self, sent: api.Object) -> ApiObject:
        return await self._run_schema_step(
            estimate_work_bytes(sent.SerializeToString()), partial(self._to_stored, sent.custom)
        )

    async def _run_schema_step(self, work_bytes: int, step: Callable[[], T]) -> T:
        """Runs a step that uses the schema, in a thread if it would block the event loop for long.

        That is so if a large schema has yet to be compiled, or if the input is large. `work_bytes` estimates
        the cost: it is the input's length, increased if the input has many small fields or list items.
        """
        return await run_in_thread_if_long(
            work_bytes > OFFLOAD_THRESHOLD_BYTES or self.version.is_slow_to_load, step
        )

    def _to_stored(self, api_object: api.CustomObject) -> ApiObject:
        if api_object.HasField("fields"):
            content = _value_to_json(Value(struct_value=api_object.fields), [_STRUCT_VALUES_MAX])
        else:
            content, _ = load_json(api_object.json.encode() or b"{}", subject="the content of the object")
        if not isinstance(content, dict):
            raise BadRequest('the content of the object is not a JSON object, such as {"spec": {}}')
        if misplaced := [name for name in ENVELOPE if name in content]:
            raise BadRequest(
                f"the content of the object has {misplaced[0]}, which is a field of CustomObject itself"
            )
        obj = custom.CustomObject(metadata=api_object.metadata, content=encoded_content(content))
        self._refuse_unknown(content, api_object.metadata.name)
        # As in Kubernetes, a namespace on a cluster-scoped object is dropped. Helm charts often set one.
        obj.metadata.namespace = self.effective_namespace(obj.metadata.namespace)
        clear_zeros(obj.metadata)
        self.version.set_type_fields(obj)
        return obj

    def _refuse_unknown(self, content: dict[str, Any], name: str) -> None:
        """Raises Invalid if `content` has fields that the schema lacks. It also prunes `content` in place."""
        problems = self.version.schema.prune(content)
        if unknown := [each for each in problems if each.reason == UNKNOWN]:
            raise invalid(self.kind.kind, name, [each.violation() for each in unknown])

    async def encode_write_result(self, obj: ApiObject) -> bytes:
        # The client expects the request's API version, but the store's delete returns the stored version.
        [converted] = await self._objects.converted_after_write([obj], self.version, CALLER.get().warn)
        return await super().encode_write_result(converted)

    async def convert_items(self, items: Sequence[bytes]) -> Sequence[bytes]:
        def convert() -> list[bytes]:
            return [
                self._to_api_message(custom.CustomObject.FromString(item)).SerializeToString()
                for item in items
            ]

        is_long = self._as_struct and sum(map(estimate_work_bytes, items)) > OFFLOAD_THRESHOLD_BYTES
        return await run_in_thread_if_long(is_long, convert)

    async def encode_events(self, events: Sequence[ObjectEvent]) -> Sequence[bytes]:
        # `event.encodings` is a cache of the event's encodings, so all watches with this key share the work.
        # `serial` identifies this version object, which is replaced when its CRD is reloaded.
        key = f"grpc {self.version.serial} {self._as_struct}"
        missing = [event for event in events if key not in event.encodings]
        for event, encoded in zip(
            missing, await self.convert_items([each.encoded() for each in missing]), strict=True
        ):
            event.encodings[key] = wire.encode_event(self.kind, event.type, encoded)
        return [event.encodings[key] for event in events]

    def _to_api_message(self, obj: custom.CustomObject) -> api.CustomObject:
        message = api.CustomObject(api_version=obj.apiVersion, kind=obj.kind, metadata=obj.metadata)
        text = obj.content or b"{}"
        if self._as_struct:
            content = large_json.loads(text)
            if _fits_struct(content):
                message.fields.SetInParent()
                message.fields.update(content)
                return message
        message.json = text.decode()
        return message


def _fits_struct(content: object) -> bool:
    """Whether parsed JSON is within the limits of a Struct, and would lose no precision in it."""
    # The values at one depth of nesting.
    level = [content]
    count = 0
    for _ in range(_STRUCT_LEVELS_MAX):
        count += len(level)
        if count > _STRUCT_VALUES_MAX:
            return False
        # A Struct stores every number as a double.
        if any(type(value) is int and abs(value) > 2**53 for value in level):
            return False
        nested = (
            value.values() if isinstance(value, dict) else value
            for value in level
            if isinstance(value, dict | list)
        )
        level = [value for values in nested for value in values]
        if not level:
            return True
    return False


def _value_to_json(value: Value, values_left: list[int]) -> Any:
    """Converts a protobuf Value to dictionaries, lists and scalars.

    `values_left` has one element, which all recursive calls share: the number of values that may still be
    converted. The depth needs no check, because protobuf's parser has limited it.
    """
    values_left[0] -= 1
    if values_left[0] < 0:
        raise too_many_values("the Struct of the object", _STRUCT_VALUES_MAX)
    match value.WhichOneof("kind"):
        case "struct_value":
            return {
                name: _value_to_json(member, values_left)
                for name, member in value.struct_value.fields.items()
            }
        case "list_value":
            return [_value_to_json(item, values_left) for item in value.list_value.values]
        case None | "null_value":
            return None
        case scalar_field:
            return getattr(value, scalar_field)
