"""Encodes and shortens the strings of CEL expressions."""

from typing import Final

_ERROR_TEXT_LENGTH_MAX: Final = 1024


def shorten_for_error(text: str) -> str:
    """Returns as much of a text as an error message may quote."""
    return text[:_ERROR_TEXT_LENGTH_MAX]


def utf8(text: str) -> bytes:
    """Encodes a string. It replaces lone surrogates, which JSON allows but UTF-8 does not."""
    return text.encode(errors="replace")
