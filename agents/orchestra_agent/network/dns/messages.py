"""Reads and writes DNS messages with dnslib, and adds the checks that it lacks.

Source: RFC 1035; RFC 6891 for EDNS; RFC 3597 for records of unknown types.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import dnslib
from dnslib import CLASS, QTYPE, RCODE, RD, RR, DNSBuffer, DNSHeader, DNSLabel, DNSQuestion

# The labels of a name, without the root.
Name = tuple[bytes, ...]

HEADER_BYTES: Final = 12
# The largest message: over UDP without EDNS, with EDNS (it fits IPv6's smallest MTU), and over TCP.
PLAIN_BYTES = 512
EDNS_BYTES = 1232
TCP_BYTES = 65535
BADVERS: Final = 16
_OPT_BYTES = 11
_DNSSEC_OK = 0x8000
_LABEL_MAX = 63
_NAME_MAX = 253
_POINTER_MAX = 0x3FFF
# Compression lets a small message hold many long names. These limit the time that it takes to read them.
_POINTERS_MAX = 64
_LABELS_MAX = 50_000
# The types whose data may have compressed names. The data of all others passes through as bytes.
_WITH_NAMES: Final = {
    **{
        QTYPE.reverse[name]: getattr(dnslib, name)
        for name in ("NS", "CNAME", "SOA", "PTR", "MX", "SRV", "RP")
    },
    # MD, MF, MB, MG and MR have one name, and MINFO has two.
    **dict.fromkeys((3, 4, 7, 8, 9), dnslib.CNAME),
    14: dnslib.RP,
}


class Malformed(Exception):
    """The bytes are not a valid DNS message."""


class Question(NamedTuple):
    """The parts of a query that its answer depends on, and so the key of the cache."""

    # The name, in lower case.
    name: Name
    type: int
    dnssec_ok: bool = False
    checking_disabled: bool = False


class Answer(NamedTuple):
    """The content of a reply."""

    code: int
    records: Sequence[RR] = ()
    authority: Sequence[RR] = ()
    additional: Sequence[RR] = ()
    authoritative: bool = False


FAILURE: Final = Answer(RCODE.SERVFAIL)


class Message(NamedTuple):
    """A decoded query or reply."""

    header: DNSHeader
    # The question as the sender spelled it, with its upper and lower case.
    asked: DNSQuestion
    question: Question
    answer: Answer
    # The OPT record, if the sender uses EDNS.
    edns: RR | None

    @property
    def udp_bytes(self) -> int:
        """The size of the largest datagram that may be sent to the sender of this message."""
        return PLAIN_BYTES if self.edns is None else min(max(int(self.edns.rclass), PLAIN_BYTES), EDNS_BYTES)


def name_of(text: str) -> Name:
    """Splits a name such as "example.org" or "example.org." into its labels, in lower case."""
    return tuple(text.removesuffix(".").encode().lower().split(b"."))


def is_valid(name: Name) -> bool:
    """Whether a message can hold the name."""
    return len(b".".join(name)) <= _NAME_MAX and all(0 < len(label) <= _LABEL_MAX for label in name)


class _Buffer(DNSBuffer):  # type: ignore[misc]
    _depth = _labels = 0

    def decode_name(self, last: int = -1) -> DNSLabel:
        # dnslib calls this again for each pointer, and does not notice a circle of two.
        self._depth += 1
        if self._depth > _POINTERS_MAX:
            raise Malformed("too many compression pointers")
        name = super().decode_name(last)
        self._depth -= 1
        self._labels += 1 + len(name.label)
        if self._labels > _LABELS_MAX or not is_valid(name.label):
            raise Malformed("names are too long")
        return name

    def encode_name(self, name: DNSLabel) -> None:
        super().encode_name(name)
        # dnslib also remembers offsets that do not fit a pointer.
        while self.names and next(reversed(self.names.values())) > _POINTER_MAX:
            self.names.popitem()


def is_query(data: bytes) -> bool:
    """Returns whether the bytes look like a query.

    Nothing else gets a reply, because two servers that reply to replies would never stop.
    """
    return len(data) >= HEADER_BYTES and not data[2] & 0x80


def decode_header(data: bytes) -> DNSHeader:
    """The header of a message of at least HEADER_BYTES."""
    return DNSHeader.parse(DNSBuffer(data[:HEADER_BYTES]))


def decode(data: bytes) -> Message:
    """Reads a message. A truncated reply may end anywhere, so its records are left out. Raises: Malformed."""
    buffer = _Buffer(data)
    try:
        header = DNSHeader.parse(buffer)
        if header.q != 1:
            raise Malformed("a message must have one question")
        asked = DNSQuestion.parse(buffer)
        counts = (0, 0, 0) if header.qr and header.tc else (header.a, header.auth, header.ar)
        records, authority, others = ([_record(buffer) for _ in range(count)] for count in counts)
    except (dnslib.DNSError, dnslib.BufferError) as error:
        raise Malformed(str(error)) from error
    additional = [record for record in others if record.rtype != QTYPE.OPT]
    edns = next((record for record in others if record.rtype == QTYPE.OPT), None)
    if any(record.rtype == QTYPE.OPT and record is not edns for record in (*records, *authority, *others)):
        raise Malformed("a message may have one OPT record, in its additional section")
    code = header.rcode if edns is None else header.rcode | edns.edns_rcode << 4
    name = tuple(label.lower() for label in asked.qname.label)
    question = Question(name, asked.qtype, edns is not None and bool(edns.edns_do), bool(header.cd))
    return Message(header, asked, question, Answer(code, records, authority, additional), edns)


def _record(buffer: _Buffer) -> RR:
    """Reads one record.

    Unlike RR.parse, it checks the length of the data, and leaves data without names as it is.
    """
    name = buffer.decode_name()
    type_, class_, ttl, length = buffer.unpack("!HHIH")
    end = buffer.offset + length
    data = _WITH_NAMES.get(type_, RD).parse(buffer, length)
    if buffer.offset != end:
        raise Malformed("a record has the wrong length")
    # Options of EDNS concern one hop, and this server implements none.
    return RR(name, type_, class_, ttl, [] if type_ == QTYPE.OPT else data)


def encode_query(question: Question, id_: int, *, edns: bool) -> bytes:
    """Encodes a query to a recursive resolver."""
    header = DNSHeader(id_, rd=1, cd=int(question.checking_disabled))
    asked = DNSQuestion(question.name, question.type, CLASS.IN)
    return bytes(dnslib.DNSRecord(header, [asked], ar=[_opt(question, 0)] if edns else []).pack())


def encode_rejection(data: bytes) -> bytes:
    """Encodes the error reply to a malformed query."""
    header = decode_header(data)
    return _packed(_reply_header(header, RCODE.NOTIMP if header.opcode else RCODE.FORMERR))


def encode_reply(query: Message, answer: Answer, limit: int) -> bytes:
    """Encodes a reply of at most `limit` bytes.

    A truncated reply still has the records that fit, for the sake of clients without TCP.
    """
    header = _reply_header(query.header, answer.code)
    header.aa = int(answer.authoritative)
    buffer = _Buffer()
    buffer.append(bytes(HEADER_BYTES))
    query.asked.pack(buffer)
    # Records point at the question, and so have the case that the client chose.
    buffer.names[query.question.name] = HEADER_BYTES
    limit -= 0 if query.edns is None else _OPT_BYTES
    header.q, header.a = 1, _fill(buffer, answer.records, limit)
    if header.a == len(answer.records):
        header.auth = _fill(buffer, answer.authority, limit)
    if header.a + header.auth < len(answer.records) + len(answer.authority):
        header.tc = 1
    else:
        # Additional records are optional, and go in all or not at all: a client would take a part of them for
        # the whole (RFC 2181, 9).
        end = buffer.offset
        if _fill(buffer, answer.additional, limit) == len(answer.additional):
            header.ar = len(answer.additional)
        else:
            _cut(buffer, end)
    if query.edns is not None:
        _opt(query.question, answer.code).pack(buffer)
        header.ar += 1
    return _packed(header) + bytes(buffer.data[HEADER_BYTES:])


def _fill(buffer: _Buffer, records: Sequence[RR], limit: int) -> int:
    """Appends records while they fit. Returns how many."""
    for count, record in enumerate(records):
        end = buffer.offset
        record.pack(buffer)
        if buffer.offset > limit:
            _cut(buffer, end)
            return count
    return len(records)


def _cut(buffer: _Buffer, end: int) -> None:
    del buffer.data[end:]
    buffer.offset = end


def _reply_header(query: DNSHeader, code: int) -> DNSHeader:
    return DNSHeader(query.id, 0, qr=1, opcode=query.opcode, rd=query.rd, ra=1, cd=query.cd, rcode=code & 15)


def _packed(header: DNSHeader) -> bytes:
    buffer = DNSBuffer()
    header.pack(buffer)
    return bytes(buffer.data)


def _opt(question: Question, code: int) -> RR:
    return RR((), QTYPE.OPT, EDNS_BYTES, (code >> 4) << 24 | (_DNSSEC_OK if question.dnssec_ok else 0), [])
