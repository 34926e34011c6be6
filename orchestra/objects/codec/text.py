"""Turns encoded messages into JSON text."""

from json import dumps

from google.protobuf.message import Message

from orchestra.objects.codec.encode import served_json


def json_of(message_type: type[Message], encoded: bytes) -> bytes:
    """An encoded message as compact JSON, without apiVersion and kind. It has what `served_json` has."""
    return dumps(
        served_json(message_type.FromString(encoded)), separators=(",", ":"), ensure_ascii=False
    ).encode()
