"""Content negotiation for the REST API, and the encoding of objects, lists and watch events.

A response is JSON, YAML or Kubernetes' protobuf encoding. This module does no I/O. An object is always passed
in as serialized protobuf (`encoded`), because the store has it in that form.

A custom object is stored as protobuf too, in a wrapper message with its ObjectMeta and a JSON text of its
other fields. Kubernetes clients do not know that message, so they get custom objects only as JSON or YAML.

Protobuf is written by hand here, so that objects need not be parsed. A Kubernetes protobuf body is
PROTOBUF_MAGIC followed by a `runtime.Unknown` message, the envelope: its field 1 is the TypeMeta, and its
field 2 is the object.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from orchestra.api.rest.status import NotAcceptable
from orchestra.base import large_json
from orchestra.base.varint import read_varint, varint
from orchestra.objects.codec import served_json, served_text
from orchestra.pb import meta
from orchestra.pb.rest_v1_pb2 import Status

JSON: Final = "application/json"
YAML: Final = "application/yaml"
PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
PROTOBUF_MAGIC: Final = b"k8s\0"
META_GROUP: Final = "meta.k8s.io"
TABLE: Final = "Table"
PARTIAL_METADATA: Final = "PartialObjectMetadata"
PARTIAL_METADATA_LIST: Final = "PartialObjectMetadataList"
# User-Agent prefixes of programs whose output people read. As in Kubernetes, they get indented JSON.
PRETTY_USER_AGENTS: Final = ("curl", "Wget", "Mozilla")

# For each supported entry of an Accept header, the media type of the response.
_RESPONSE_MEDIA_TYPES: Final = {
    JSON: JSON,
    YAML: YAML,
    PROTOBUF: PROTOBUF,
    "*/*": JSON,
    "application/*": JSON,
}
# By group, the versions to which a client may ask for a conversion, as in `as=Table;g=meta.k8s.io;v=v1`.
_CONVERSION_VERSIONS: Final = {META_GROUP: ("v1", "v1beta1"), "apidiscovery.k8s.io": ("v2",)}
_ACCEPT_CHARS_MAX: Final = 2048
# The protobuf tags of the length-delimited fields 1 and 2.
_FIELD_1: Final = b"\x0a"
_FIELD_2: Final = b"\x12"
# Go's encoder ends the envelope with an empty contentEncoding and an empty contentType.
_ENVELOPE_END: Final = b"\x1a\x00\x22\x00"
_compact_json: Final = large_json.encoder()


class BodyType(NamedTuple):
    """The apiVersion and kind of an object in a request or a response, and its protobuf class."""

    api_version: str
    kind: str
    message: type[Message]
    # For a custom resource, its CRD's listKind; otherwise "". Custom objects cannot be sent as protobuf, and
    # keep their apiVersion and kind even as items of a list.
    custom_list_kind: str = ""


STATUS: Final = BodyType("v1", "Status", Status)


class ResponseFormat(NamedTuple):
    """How the client wants a response: the result of content negotiation."""

    media_type: str = JSON
    # The kind to which the client wants the response converted, such as Table, and that kind's apiVersion.
    # Both are "" for no conversion.
    as_kind: str = ""
    as_version: str = ""
    pretty: bool = False


def negotiate(accept: str, conversions: tuple[str, ...] = (), *, is_custom: bool = False) -> ResponseFormat:
    """Chooses the supported format that an Accept header prefers. Raises: NotAcceptable.

    `conversions` are the kinds to which the handler can convert its objects. Set `is_custom` for custom
    objects, which cannot be sent as protobuf unless they are converted to PartialObjectMetadata.
    """
    return _negotiate(accept[:_ACCEPT_CHARS_MAX], conversions, is_custom)


@lru_cache(256)
def _negotiate(accept: str, conversions: tuple[str, ...], is_custom: bool) -> ResponseFormat:
    offers = []
    for offer in (accept.strip() or JSON).split(","):
        media_type, *parameters = (part.strip() for part in offer.split(";"))
        options = {
            key.strip(): value.strip() for key, _, value in (each.partition("=") for each in parameters)
        }
        offers.append((media_type.lower(), options))
    # The highest quality comes first, and among equals the offer with the fewest wildcards.
    for media_type, options in sorted(offers, key=lambda offer: (-_quality(offer[1]), offer[0].count("*"))):
        if media_type not in _RESPONSE_MEDIA_TYPES:
            continue
        kind = options.get("as", "")
        group = options.get("g", "")
        version = options.get("v", "")
        if not kind:
            if is_custom and media_type == PROTOBUF:
                continue
            return ResponseFormat(_RESPONSE_MEDIA_TYPES[media_type], pretty=options.get("pretty") == "1")
        # The other conversions, to a Table or to aggregated discovery, are available only as JSON or YAML.
        is_encodable = media_type != PROTOBUF or kind in (PARTIAL_METADATA, PARTIAL_METADATA_LIST)
        if kind in conversions and version in _CONVERSION_VERSIONS.get(group, ()) and is_encodable:
            return ResponseFormat(_RESPONSE_MEDIA_TYPES[media_type], kind, f"{group}/{version}")
    accepted = (JSON, YAML) if is_custom else (JSON, YAML, PROTOBUF)
    raise NotAcceptable(f"only the following media types are accepted: {', '.join(accepted)}")


def _quality(options: dict[str, str]) -> float:
    try:
        return float(options.get("q", 1))
    except ValueError:
        return 0


def encode_document(response_format: ResponseFormat, value: Any) -> bytes:
    """Encodes a JSON value as YAML if the client wants that, and otherwise as JSON."""
    if response_format.media_type == YAML:
        from orchestra.objects.syntax.yaml_writer import yaml_text

        return yaml_text(value).encode()
    if response_format.pretty:
        return json.dumps(value, indent=2, ensure_ascii=False).encode()
    return _compact_json(value).encode() + b"\n"


def encode_object(response_format: ResponseFormat, type_: BodyType, encoded: bytes) -> bytes:
    """Returns the body for one object."""
    if response_format.media_type == PROTOBUF:
        return b"".join(
            (_envelope_start(type_.api_version, type_.kind), varint(len(encoded)), encoded, _ENVELOPE_END)
        )
    text = typed_json(type_, encoded)
    return (
        encode_document(response_format, large_json.loads(text))
        if response_format.pretty or response_format.media_type == YAML
        else text + b"\n"
    )


def typed_json(type_: BodyType, encoded: bytes) -> bytes:
    """Returns an object as compact JSON, with its kind and its apiVersion."""
    text = _item_json(type_, encoded)
    comma = b"" if text == b"{}" else b","
    return b"".join((_json_head(type_.api_version, type_.kind), comma, text[1:]))


def _item_json(type_: BodyType, encoded: bytes) -> bytes:
    """Returns an object as compact JSON, without its kind and its apiVersion."""
    # In the BodyType of a PartialObjectMetadata, `message` is ObjectMeta (see `metadata_type`).
    if type_.message is meta.ObjectMeta:
        return b'{"metadata":%b}' % served_text(meta.ObjectMeta, _read_metadata(encoded)[1])
    return served_text(type_.message, encoded)


def metadata_type(api_version: str) -> BodyType:
    """Returns the type of a PartialObjectMetadata, which is what `only_metadata` produces."""
    return BodyType(api_version, PARTIAL_METADATA, meta.ObjectMeta)


def only_metadata(encoded: bytes) -> bytes:
    """Cuts an encoded object down to a PartialObjectMetadata. Both have their metadata as the first field."""
    return encoded[: _read_metadata(encoded)[0]]


def _read_metadata(encoded: bytes) -> tuple[int, bytes]:
    """Returns the offset at which an object's metadata (field 1) ends, and the serialized metadata."""
    if encoded[:1] != _FIELD_1:
        return 0, b""
    size, start = read_varint(encoded, 1)
    return start + size, encoded[start : start + size]


def encode_list(
    response_format: ResponseFormat,
    type_: BodyType,
    metadata: meta.ListMeta,
    items: Callable[[], Iterable[bytes]],
) -> Iterator[bytes]:
    """Yields the body for a list in small pieces, so that the caller can stream it.

    For protobuf, `items` is called twice: to compute the total size, which comes first, and then to encode.
    The first pass yields b"" for each item, so that the caller can let the event loop run during a long list.
    """
    kind = type_.custom_list_kind or f"{type_.kind}List"
    if response_format.media_type == PROTOBUF:
        head = _field(_FIELD_1, metadata.SerializeToString())
        size = len(head)
        for item in items():
            size += 1 + len(varint(len(item))) + len(item)
            yield b""
        yield _envelope_start(type_.api_version, kind) + varint(size) + head
        for item in items():
            yield _field(_FIELD_2, item)
        yield _ENVELOPE_END
        return
    encode = typed_json if type_.kind == PARTIAL_METADATA or type_.custom_list_kind else _item_json
    fields = {"kind": kind, "apiVersion": type_.api_version, "metadata": served_json(metadata)}
    yield from encode_document_with_items(
        response_format, fields, "items", (encode(type_, item) for item in items())
    )


def encode_document_with_items(
    response_format: ResponseFormat, fields: dict[str, Any], list_name: str, items: Iterable[bytes]
) -> Iterator[bytes]:
    """Yields a JSON or YAML document in pieces: `fields`, followed by a list with the key `list_name`.

    `items` are the list's elements as compact JSON. `fields` must not be empty.
    """
    count = 0
    if response_format.media_type == YAML:
        yield encode_document(response_format, fields) + list_name.encode() + b":"
        for count, item in enumerate(items, 1):
            line_break = b"\n" if count == 1 else b""
            yield line_break + encode_document(response_format, [large_json.loads(item)])
        yield b"" if count else b" []\n"
    elif response_format.pretty:
        # In both JSON branches, [:-2] cuts off the closing brace and a line break, so the list can follow.
        yield encode_document(response_format, fields)[:-2] + b',\n  "%b": [' % list_name.encode()
        for count, item in enumerate(items, 1):
            comma = b"," if count > 1 else b""
            lines = b"\n" + encode_document(response_format, large_json.loads(item))
            yield comma + lines.replace(b"\n", b"\n    ")
        yield b"\n  ]\n}" if count else b"]\n}"
    else:
        yield encode_document(response_format, fields)[:-2] + b',"%b":[' % list_name.encode()
        for count, item in enumerate(items):
            yield b"," + item if count else item
        yield b"]}\n"


def encode_watch_event(
    response_format: ResponseFormat, event_type: str, type_: BodyType, encoded: bytes
) -> bytes:
    """Returns one framed watch event: a line of JSON, or protobuf after a 4-byte length."""
    if response_format.media_type != PROTOBUF:
        return json_watch_event(event_type, typed_json(type_, encoded))
    # A WatchEvent has the type as field 1, and as field 2 a RawExtension whose field 1 is the object.
    raw_extension = _field(_FIELD_1, encode_object(response_format, type_, encoded))
    body = _field(_FIELD_1, event_type.encode()) + _field(_FIELD_2, raw_extension)
    return len(body).to_bytes(4, "big") + body


def json_watch_event(event_type: str, text: bytes) -> bytes:
    """Returns one event of a watch, for an object that is JSON already."""
    return b'{"type":"%b","object":%b}\n' % (event_type.encode(), text)


def websocket_message(response_format: ResponseFormat, framed: bytes) -> bytes | str:
    """Converts a framed watch event to a WebSocket message, which needs no length prefix."""
    return framed[4:] if response_format.media_type == PROTOBUF else framed.decode()


def in_chunks(pieces: Iterable[bytes], bytes_max: int, count_max: int) -> Iterator[bytes]:
    """Joins pieces into chunks, of which the last may be empty.

    A chunk ends as soon as it has at least `bytes_max` bytes, or `count_max` pieces.
    """
    chunk: list[bytes] = []
    size = 0
    for piece in pieces:
        chunk.append(piece)
        size += len(piece)
        if size >= bytes_max or len(chunk) >= count_max:
            yield b"".join(chunk)
            chunk = []
            size = 0
    yield b"".join(chunk)


def _field(tag: bytes, value: bytes) -> bytes:
    return b"".join((tag, varint(len(value)), value))


@lru_cache(1024)
def _envelope_start(api_version: str, kind: str) -> bytes:
    """Returns the start of a protobuf body: everything that precedes the length of its object."""
    type_meta = _field(_FIELD_1, api_version.encode()) + _field(_FIELD_2, kind.encode())
    return PROTOBUF_MAGIC + _field(_FIELD_1, type_meta) + _FIELD_2


@lru_cache(1024)
def _json_head(api_version: str, kind: str) -> bytes:
    """Returns the start of a JSON object with its kind and apiVersion, without the closing brace."""
    # Cut off the closing brace and the line break after it.
    return encode_document(ResponseFormat(), {"kind": kind, "apiVersion": api_version})[:-2]
