"""Reads HTTP/1 messages as they are on the wire, for the clients and the backends of the differential test."""

import asyncio
from dataclasses import dataclass


@dataclass
class Message:
    """A request or a response. Header names keep their spelling, and each byte is one character."""

    line: str
    headers: list[tuple[str, str]]
    body: bytes = b""

    def all(self, name: str) -> list[str]:
        return [value for each, value in self.headers if each.lower() == name]

    def get(self, name: str, default: str = "") -> str:
        return next(iter(self.all(name)), default)

    def head(self) -> bytes:
        lines = [self.line, *(f"{name}: {value}" for name, value in self.headers), "", ""]
        return "\r\n".join(lines).encode("latin-1")


async def read_head(reader: asyncio.StreamReader) -> Message:
    line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")[:-2]
    fields = (each.partition(":") for each in lines)
    return Message(line, [(name, value.strip(" \t")) for name, _, value in fields])


async def read_body(reader: asyncio.StreamReader, message: Message, *, may_end_with_close: bool) -> bytes:
    if message.get("transfer-encoding").lower() == "chunked":
        chunks = []
        while size := int((await reader.readuntil(b"\r\n")).partition(b";")[0], 16):
            chunks.append((await reader.readexactly(size + 2))[:-2])
        while await reader.readuntil(b"\r\n") != b"\r\n":
            pass
        return b"".join(chunks)
    if message.all("content-length"):
        return await reader.readexactly(int(message.get("content-length")))
    return await reader.read() if may_end_with_close else b""


def chunked(body: bytes) -> bytes:
    return (b"%x\r\n%s\r\n" % (len(body), body) if body else b"") + b"0\r\n\r\n"
