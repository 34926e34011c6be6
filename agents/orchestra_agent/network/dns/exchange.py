"""Sends one question to one resolver, over UDP and then over TCP if the reply is truncated.

Source: RFC 5452 for what makes a reply hard to forge.
"""

import asyncio
import os
import socket
from typing import Any, Final, NamedTuple

from dnslib import CLASS, RCODE

from orchestra_agent.network.dns import messages
from orchestra_agent.network.dns.messages import Answer, Malformed, Question
from orchestra_agent.network.dns.tcp import framed, read_framed

# Some resolvers send more than the query allows.
_DATAGRAM_BYTES: Final = 4096
_STRAYS_MAX: Final = 16
_ERRORS: Final = (RCODE.FORMERR, RCODE.SERVFAIL, RCODE.NOTIMP, RCODE.REFUSED)


class Resolver(NamedTuple):
    """The socket address of a resolver."""

    family: int
    address: tuple[Any, ...]


class Reply(NamedTuple):
    """A resolver's reply, both in wire format and decoded."""

    data: bytes
    answer: Answer
    truncated: bool = False


async def ask(resolver: Resolver, question: Question) -> Reply:
    """Asks a resolver, and returns its reply. It has no timeout, so the caller must cancel it.

    Raises: OSError, EOFError, Malformed.
    """
    for edns in (True, False):
        query = messages.encode_query(question, int.from_bytes(os.urandom(2)), edns=edns)
        reply = await _over_udp(resolver, question, query)
        # A resolver without EDNS refuses the query with one of these codes, and is asked again without it.
        if reply.answer.code not in (RCODE.FORMERR, RCODE.NOTIMP):
            break
    return await _over_tcp(resolver, question, query) if reply.truncated else reply


async def _over_udp(resolver: Resolver, question: Question, query: bytes) -> Reply:
    # The kernel gives each socket a random port. A connected socket receives only from the resolver, and
    # reports ICMP errors.
    with socket.socket(resolver.family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp:
        udp.connect(resolver.address)
        udp.send(query)
        for _ in range(_STRAYS_MAX):
            data = await asyncio.get_running_loop().sock_recv(udp, _DATAGRAM_BYTES)
            if (reply := reply_to(question, query, data)) is not None:
                return reply
    raise Malformed("too many datagrams are no reply to the query")


async def _over_tcp(resolver: Resolver, question: Question, query: bytes) -> Reply:
    host, port = socket.getnameinfo(resolver.address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(framed(query))
        reply = reply_to(question, query, await read_framed(reader))
    finally:
        writer.transport.abort()
    if reply is None or reply.truncated:
        raise Malformed("the message over TCP is no complete reply to the query")
    return reply


def reply_to(question: Question, query: bytes, data: bytes) -> Reply | None:
    """Decodes `data` as the reply to a query, or returns None if it is not that. Raises: Malformed."""
    if len(data) < messages.HEADER_BYTES or data[:2] != query[:2]:
        return None
    header = messages.decode_header(data)
    if not header.qr or header.opcode:
        return None
    if not header.q and header.rcode in _ERRORS:
        return Reply(data, Answer(header.rcode))
    message = messages.decode(data)
    if (message.question.name, message.question.type, message.asked.qclass) != (
        question.name,
        question.type,
        CLASS.IN,
    ):
        return None
    return Reply(data, message.answer, bool(header.tc))
