"""Custom objects as the Objects service takes and shows them. It loads with the first such request."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeVar, cast

from google.protobuf.struct_pb2 import Value

from orchestra.api.grpc import wire
from orchestra.api.grpc.representation import Form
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
from orchestra.store.objects import ObjectEvent, ObjectStore, WriteOptions
from orchestra.store.objects.admission.contract import run_pure
from orchestra.store.objects.verbs.patching import parse_patch

# Protobuf's parsers refuse more than 100 levels of messages, and a level of a Struct takes three.
_STRUCT_LEVELS_MAX: Final = 25
_STRUCT_VALUES_MAX: Final = 20_000

T = TypeVar("T")


class CustomForm(Form):
    """One served version of a custom kind. Its writes get Kubernetes' verdict."""

    version: CustomVersion

    def __init__(self, objects: ObjectStore, version: Resource, request: Any) -> None:
        super().__init__(version.stored)
        self._objects = objects
        self.version = cast(CustomVersion, version)
        sent = getattr(request, "object", None)
        self._as_struct = (
            getattr(request, "as_struct", False) if sent is None else sent.custom.HasField("fields")
        )
        if version.warning:
            CALLER.get().warn(version.warning)

    def how(self, request: Any) -> WriteOptions:
        return replace(super().how(request), strict=True, view=self.version)

    def check_has(self, subresource: str, name: str) -> None:
        if subresource and not (subresource == "status" and self.version.has_status):
            resource = self.kind.resource
            raise NotFound(f'{resource} have no subresource "{subresource[:64]}"', kind=resource, name=name)

    async def check_patch(self, request: api.PatchRequest) -> None:
        def check() -> None:
            patch = parse_patch(request.patch)
            if isinstance(patch, dict):
                # A patch may remove a field that the schema does not have.
                self._refuse_unknown(merge_patch({}, patch), request.name)

        if (
            request.type in (api.PatchRequest.MERGE, api.PatchRequest.APPLY)
            and request.subresource != "scale"
        ):
            await self._run(estimate_work_bytes(request.patch), check)

    async def taken(self, sent: api.Object) -> ApiObject:
        return await self._run(
            estimate_work_bytes(sent.SerializeToString()), partial(self._stored, sent.custom)
        )

    async def _run(self, size: int, step: Callable[[], T]) -> T:
        """Runs a step that applies the schema to so many bytes."""
        return await run_pure(size > OFFLOAD_THRESHOLD_BYTES or self.version.is_slow_to_load, step)

    def _stored(self, given: api.CustomObject) -> ApiObject:
        if given.HasField("fields"):
            content = _plain(Value(struct_value=given.fields), [_STRUCT_VALUES_MAX])
        else:
            content, _ = load_json(given.json.encode() or b"{}", "the content of the object")
        if not isinstance(content, dict):
            raise BadRequest('the content of the object is no JSON object, such as {"spec": {}}')
        if misplaced := [name for name in ENVELOPE if name in content]:
            raise BadRequest(
                f"the content of the object has {misplaced[0]}, which is a field of CustomObject itself"
            )
        obj = custom.CustomObject(metadata=given.metadata, content=encoded_content(content))
        self._refuse_unknown(content, given.metadata.name)
        # Charts often give every object a namespace, and Kubernetes drops it where the kind has none.
        obj.metadata.namespace = self.scope(obj.metadata.namespace)
        clear_zeros(obj.metadata)
        self.version.adopt(obj)
        return obj

    def _refuse_unknown(self, content: dict[str, Any], name: str) -> None:
        """Prunes `content`. Each unknown field gets a violation of its own, with a suggestion."""
        if unknown := [each for each in self.version.schema.prune(content) if each.reason == UNKNOWN]:
            raise invalid(self.kind.kind, name, [each.violation() for each in unknown])

    async def written(self, obj: ApiObject) -> bytes:
        # A delete returns the object as it was stored.
        [converted] = await self._objects.converted_after_write([obj], self.version, CALLER.get().warn)
        return await super().written(converted)

    async def shown(self, items: Sequence[bytes]) -> Sequence[bytes]:
        def show() -> list[bytes]:
            return [self._message(custom.CustomObject.FromString(item)).SerializeToString() for item in items]

        is_long = self._as_struct and sum(map(estimate_work_bytes, items)) > OFFLOAD_THRESHOLD_BYTES
        return await run_pure(is_long, show)

    async def entries(self, events: Sequence[ObjectEvent]) -> Sequence[bytes]:
        key = f"grpc {self.version.serial} {self._as_struct}"
        missing = [event for event in events if key not in event.forms]
        for event, shown in zip(missing, await self.shown([each.encoded() for each in missing]), strict=True):
            event.forms[key] = wire.entry(self.kind, event.type, shown)
        return [event.forms[key] for event in events]

    def _message(self, obj: custom.CustomObject) -> api.CustomObject:
        message = api.CustomObject(api_version=obj.apiVersion, kind=obj.kind, metadata=obj.metadata)
        text = obj.content or b"{}"
        if self._as_struct and _fits_struct(content := large_json.loads(text)):
            message.fields.SetInParent()
            message.fields.update(content)
        else:
            message.json = text.decode()
        return message


def _fits_struct(content: Any) -> bool:
    level = [content]
    count = 0
    for _ in range(_STRUCT_LEVELS_MAX):
        if (count := count + len(level)) > _STRUCT_VALUES_MAX:
            return False
        if any(type(value) is int and abs(value) > 2**53 for value in level):
            return False
        nested = (
            value.values() if isinstance(value, dict) else value
            for value in level
            if isinstance(value, dict | list)
        )
        if not (level := [value for values in nested for value in values]):
            return True
    return False


def _plain(value: Value, left: list[int]) -> Any:
    """A Value as plain JSON. left: how many values may follow. Protobuf's parser has bounded the depth."""
    left[0] -= 1
    if left[0] < 0:
        raise too_many_values("the Struct of the object", _STRUCT_VALUES_MAX)
    match value.WhichOneof("kind"):
        case "struct_value":
            return {name: _plain(member, left) for name, member in value.struct_value.fields.items()}
        case "list_value":
            return [_plain(item, left) for item in value.list_value.values]
        case None | "null_value":
            return None
        case which:
            return getattr(value, which)
