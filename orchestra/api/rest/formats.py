"""The forms of a response: which one a client asks for, and objects, lists and events in each. Pure.

Everything starts from an object's protobuf encoding, which the store has ready.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from orchestra.api.rest.status import NotAcceptable
from orchestra.base import large_json
from orchestra.base.varint import read_varint, varint
from orchestra.objects.codec.text import json_of
from orchestra.pb import meta
from orchestra.pb.rest_v1_pb2 import Status

JSON: Final = "application/json"
YAML: Final = "application/yaml"
PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
MAGIC: Final = b"k8s\0"
META_GROUP: Final = "meta.k8s.io"
TABLE: Final = "Table"
METADATA: Final = "PartialObjectMetadata"
METADATA_LIST: Final = "PartialObjectMetadataList"
# People read what these programs fetch, so it is indented.
PRETTY_AGENTS: Final = ("curl", "Wget", "Mozilla")

_MEDIA: Final = {JSON: JSON, YAML: YAML, PROTOBUF: PROTOBUF, "*/*": JSON, "application/*": JSON}
_VERSIONS: Final = {META_GROUP: ("v1", "v1beta1"), "apidiscovery.k8s.io": ("v2",)}
_ACCEPT_CHARS_MAX: Final = 2048
# Go's encoder ends an Unknown with an empty contentEncoding and an empty contentType.
_UNKNOWN_END: Final = b"\x1a\x00\x22\x00"
_compact: Final = large_json.encoder()


class Type(NamedTuple):
    """What a response says that it is, and the class of its message."""

    api_version: str
    kind: str
    message: type[Message]
    # The kind of a list of custom objects. These have no protobuf form, and name their type in a list too.
    custom_list: str = ""


STATUS: Final = Type("v1", "Status", Status)


class Format(NamedTuple):
    """The form of a response."""

    media: str = JSON
    # The kind to which the client wants the response converted, such as Table, and that kind's apiVersion.
    as_kind: str = ""
    as_version: str = ""
    pretty: bool = False


def negotiate(accept: str, conversions: tuple[str, ...] = (), *, is_custom: bool = False) -> Format:
    """Chooses the form that a header Accept prefers.

    `conversions` are the kinds to which the path can convert its objects. Custom objects have no
    protobuf form, but their metadata has. Raises: NotAcceptable.
    """
    return _negotiate(accept[:_ACCEPT_CHARS_MAX], conversions, is_custom)


@lru_cache(256)
def _negotiate(accept: str, conversions: tuple[str, ...], is_custom: bool) -> Format:
    offers = []
    for offer in (accept.strip() or JSON).split(","):
        media, *more = (part.strip() for part in offer.split(";"))
        options = {key.strip(): value.strip() for key, _, value in (each.partition("=") for each in more)}
        offers.append((media.lower(), options))
    for media, options in sorted(offers, key=lambda offer: (-_quality(offer[1]), offer[0].count("*"))):
        if media not in _MEDIA:
            continue
        kind = options.get("as", "")
        group = options.get("g", "")
        version = options.get("v", "")
        if not kind:
            if is_custom and media == PROTOBUF:
                continue
            return Format(_MEDIA[media], pretty=options.get("pretty") == "1")
        # Kubernetes' Table has no protobuf form, and the documents of discovery are sent as text.
        is_encodable = media != PROTOBUF or kind in (METADATA, METADATA_LIST)
        if kind in conversions and version in _VERSIONS.get(group, ()) and is_encodable:
            return Format(_MEDIA[media], kind, f"{group}/{version}")
    accepted = (JSON, YAML) if is_custom else (JSON, YAML, PROTOBUF)
    raise NotAcceptable(f"only the following media types are accepted: {', '.join(accepted)}")


def _quality(options: dict[str, str]) -> float:
    try:
        return float(options.get("q", 1))
    except ValueError:
        return 0


def document(form: Format, value: Any) -> bytes:
    """Encodes a JSON value as YAML if the client wants that, and else as JSON."""
    if form.media == YAML:
        from orchestra.objects.syntax.yaml_writer import yaml_text

        return yaml_text(value).encode()
    if form.pretty:
        return json.dumps(value, indent=2, ensure_ascii=False).encode()
    return _compact(value).encode() + b"\n"


def one(form: Format, type_: Type, encoded: bytes) -> bytes:
    """Returns the body for one object."""
    if form.media == PROTOBUF:
        return b"".join(
            (_envelope(type_.api_version, type_.kind), varint(len(encoded)), encoded, _UNKNOWN_END)
        )
    text = typed_json(type_, encoded)
    return document(form, large_json.loads(text)) if form.pretty or form.media == YAML else text + b"\n"


def typed_json(type_: Type, encoded: bytes) -> bytes:
    """Returns an object as compact JSON, with its kind and its apiVersion."""
    text = _item_json(type_, encoded)
    return b"".join((_json_head(type_.api_version, type_.kind), b"," * (len(text) > 2), text[1:]))


def _item_json(type_: Type, encoded: bytes) -> bytes:
    if type_.message is meta.ObjectMeta:
        return b'{"metadata":%b}' % json_of(meta.ObjectMeta, _first_field(encoded)[1])
    return json_of(type_.message, encoded)


def metadata_type(api_version: str) -> Type:
    """Returns the type of what `only_metadata` leaves."""
    return Type(api_version, METADATA, meta.ObjectMeta)


def only_metadata(encoded: bytes) -> bytes:
    """Cuts an encoded object down to a PartialObjectMetadata. Both have their metadata as the first field."""
    return encoded[: _first_field(encoded)[0]]


def _first_field(encoded: bytes) -> tuple[int, bytes]:
    """Returns where an object's metadata ends, and its encoding."""
    if encoded[:1] != b"\n":
        return 0, b""
    size, start = read_varint(encoded, 1)
    return start + size, encoded[start : start + size]


def many(
    form: Format, type_: Type, metadata: meta.ListMeta, items: Callable[[], Iterable[bytes]]
) -> Iterator[bytes]:
    """Yields the body for a list piece by piece, so that neither memory nor a turn of the loop grows with it.

    `items` is called twice for protobuf, which states its size first. Some pieces are empty.
    """
    kind = type_.custom_list or f"{type_.kind}List"
    if form.media == PROTOBUF:
        head = _field(b"\n", metadata.SerializeToString())
        size = len(head)
        for item in items():
            size += 1 + len(varint(len(item))) + len(item)
            yield b""
        yield _envelope(type_.api_version, kind) + varint(size) + head
        for item in items():
            yield _field(b"\x12", item)
        yield _UNKNOWN_END
        return
    encode = typed_json if type_.kind == METADATA or type_.custom_list else _item_json
    listed = json.loads(json_of(meta.ListMeta, metadata.SerializeToString()))
    rest = {"kind": kind, "apiVersion": type_.api_version, "metadata": listed}
    yield from with_items(form, rest, "items", (encode(type_, item) for item in items()))


def with_items(form: Format, rest: dict[str, Any], name: str, items: Iterable[bytes]) -> Iterator[bytes]:
    """Yields a JSON or YAML document with the fields of `rest` and one list, whose items are compact JSON."""
    count = 0
    if form.media == YAML:
        yield document(form, rest) + name.encode() + b":"
        for count, item in enumerate(items, 1):
            yield b"\n" * (count == 1) + document(form, [large_json.loads(item)])
        yield b"" if count else b" []\n"
    elif form.pretty:
        yield document(form, rest)[:-2] + b',\n  "%b": [' % name.encode()
        for count, item in enumerate(items, 1):
            yield b"," * (count > 1) + (b"\n" + document(form, large_json.loads(item))).replace(
                b"\n", b"\n    "
            )
        yield b"\n  ]\n}" if count else b"]\n}"
    else:
        yield document(form, rest)[:-2] + b',"%b":[' % name.encode()
        for count, item in enumerate(items):
            yield b"," + item if count else item
        yield b"]}\n"


def event(form: Format, change: str, type_: Type, encoded: bytes) -> bytes:
    """Returns one event of a watch, with the line end or the length that parts it from others."""
    if form.media != PROTOBUF:
        return json_event(change, typed_json(type_, encoded))
    body = _field(b"\n", change.encode()) + _field(b"\x12", _field(b"\n", one(form, type_, encoded)))
    return len(body).to_bytes(4, "big") + body


def json_event(change: str, text: bytes) -> bytes:
    """Returns one event of a watch, for an object that is JSON already."""
    return b'{"type":"%b","object":%b}\n' % (change.encode(), text)


def as_message(form: Format, framed: bytes) -> bytes | str:
    """Returns an event as a message of a WebSocket, which needs no length."""
    return framed[4:] if form.media == PROTOBUF else framed.decode()


def in_chunks(pieces: Iterable[bytes], bytes_max: int, count_max: int) -> Iterator[bytes]:
    """Joins pieces until a chunk has `bytes_max` bytes or `count_max` pieces. The last one may be empty."""
    taken: list[bytes] = []
    size = 0
    for piece in pieces:
        taken.append(piece)
        size += len(piece)
        if size >= bytes_max or len(taken) >= count_max:
            yield b"".join(taken)
            taken = []
            size = 0
    yield b"".join(taken)


def _field(tag: bytes, value: bytes) -> bytes:
    return b"".join((tag, varint(len(value)), value))


@lru_cache(1024)
def _envelope(api_version: str, kind: str) -> bytes:
    """Returns a protobuf body up to the length of its object."""
    return (
        MAGIC + _field(b"\n", _field(b"\n", api_version.encode()) + _field(b"\x12", kind.encode())) + b"\x12"
    )


@lru_cache(1024)
def _json_head(api_version: str, kind: str) -> bytes:
    return document(Format(), {"kind": kind, "apiVersion": api_version})[:-2]
