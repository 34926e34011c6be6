"""The DNS client with which the cluster DNS server forwards one question to one upstream resolver.

It asks over UDP, and again over TCP if the reply is truncated. The caller is responsible for timeouts and
retries.

Source: RFC 5452 for the random ids and ports that make a reply hard to forge.
"""

import asyncio
import os
import socket
from typing import Any, Final, NamedTuple

import dns.rcode
from dns.flags import QR, TC
from dns.rcode import Rcode
from dns.rdataclass import RdataClass

from orchestra_agent.network.dns import messages
from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion, MalformedMessage
from orchestra_agent.network.dns.tcp import framed, read_framed

# The most bytes to read of a datagram. Some resolvers send more than the size that the query's EDNS allows.
_DATAGRAM_BYTES: Final = 4096
# The exchange fails after this many datagrams that are not the reply to the query.
_UNRELATED_DATAGRAMS_MAX: Final = 16
# A reply with one of these codes is accepted even if it does not repeat the question.
_ERROR_CODES: Final = (Rcode.FORMERR, Rcode.SERVFAIL, Rcode.NOTIMP, Rcode.REFUSED)


class Resolver(NamedTuple):
    """The socket address of a resolver."""

    family: int
    # As `getaddrinfo` returns it: (host, port), followed for IPv6 by the flow info and the scope id.
    address: tuple[Any, ...]
    only_tcp: bool = False


class ResolverReply(NamedTuple):
    """A resolver's reply, both in wire format and decoded."""

    data: bytes
    answer: DnsAnswer
    truncated: bool = False


async def ask(resolver: Resolver, question: DnsQuestion) -> ResolverReply:
    """Asks a resolver, and returns its reply. It has no timeout, so the caller must cancel it.

    Raises: OSError, EOFError, MalformedMessage.
    """
    transport = _over_tcp if resolver.only_tcp else _over_udp
    for edns in (True, False):
        query = messages.encode_query(question, int.from_bytes(os.urandom(2)), edns=edns)
        reply = await transport(resolver, question, query)
        # A resolver that does not support EDNS replies with one of these codes. Ask it again without EDNS.
        if reply.answer.code not in (Rcode.FORMERR, Rcode.NOTIMP):
            break
    return await _over_tcp(resolver, question, query) if reply.truncated else reply


async def _over_udp(resolver: Resolver, question: DnsQuestion, query: bytes) -> ResolverReply:
    # The kernel gives each socket a random port. A connected socket receives only from the resolver, and
    # reports ICMP errors.
    with socket.socket(resolver.family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp:
        udp.connect(resolver.address)
        udp.send(query)
        for _ in range(_UNRELATED_DATAGRAMS_MAX):
            data = await asyncio.get_running_loop().sock_recv(udp, _DATAGRAM_BYTES)
            if (reply := decode_reply_to(question, query, data)) is not None:
                return reply
    raise MalformedMessage("received too many datagrams that are not the reply to the query")


async def _over_tcp(resolver: Resolver, question: DnsQuestion, query: bytes) -> ResolverReply:
    host, port = socket.getnameinfo(resolver.address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        # DNS over TCP frames each message with a two-byte length prefix.
        writer.write(framed(query))
        reply = decode_reply_to(question, query, await read_framed(reader))
    finally:
        writer.transport.abort()
    if reply is None or reply.truncated:
        raise MalformedMessage("the message received over TCP is not a complete reply to the query")
    return reply


def decode_reply_to(question: DnsQuestion, query: bytes, data: bytes) -> ResolverReply | None:
    """Decodes `data` as the reply to `query`. Returns None if its id, flags or question do not match.

    Raises: MalformedMessage.
    """
    if len(data) < messages.HEADER_BYTES or data[:2] != query[:2]:
        return None
    header = messages.decode_header(data)
    # The opcode of a standard query, and of its reply, is 0.
    if not header.flags & QR or header.opcode:
        return None
    code = dns.rcode.from_flags(header.flags, 0)
    if not header.questions and code in _ERROR_CODES:
        return ResolverReply(data, DnsAnswer(code))
    message = messages.decode(data)
    asked = (message.question.name, message.question.type, message.class_)
    if asked != (question.name, question.type, RdataClass.IN):
        return None
    return ResolverReply(data, message.answer, truncated=bool(header.flags & TC))
