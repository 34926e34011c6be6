"""Decodes and encodes the messages that the cluster DNS server exchanges with clients and upstream resolvers.

It uses dnspython's parser and renderer instead of its `Message`, which is slower, and refuses a whole
reply for one record that a forwarder has no need to understand.

Source: RFC 1035; RFC 6891 for EDNS; RFC 3597 for records of unknown types.
"""

import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from io import BytesIO
from typing import Any, Final, NamedTuple

import dns.exception
import dns.name
import dns.opcode
import dns.rcode
import dns.wire
from dns.flags import EDNSFlag, Flag
from dns.rcode import Rcode
from dns.rdata import GenericRdata, Rdata
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.CNAME import CNAME
from dns.rdtypes.ANY.MX import MX
from dns.rdtypes.ANY.RP import RP
from dns.rdtypes.ANY.SOA import SOA
from dns.rdtypes.IN.SRV import SRV
from dns.renderer import ADDITIONAL, ANSWER, AUTHORITY, Renderer

from orchestra.objects.network.custom_dns.rules import Server

# The labels of a name, without the root.
Name = tuple[bytes, ...]

HEADER_BYTES: Final = 12
# The size of the largest message: over UDP without EDNS, over UDP with EDNS (this fits IPv6's smallest MTU),
# and over TCP.
PLAIN_UDP_BYTES = 512
EDNS_BYTES = 1232
TCP_BYTES = 65535
# Arithmetic with the enums would take a tenth of a query's time.
AA, CD, QR, RA, RD, TC = map(int, (Flag.AA, Flag.CD, Flag.QR, Flag.RA, Flag.RD, Flag.TC))
DO: Final = int(EDNSFlag.DO)
_TRUNCATED_REPLY: Final = QR | TC
# The size of an OPT record without options.
_OPT_BYTES = 11
# The most bytes in one label, and in a whole name with the dots between its labels.
_LABEL_MAX = 63
_NAME_MAX = 253
# Compression lets a small message hold many long names. This limit on its labels bounds the time to decode.
_LABELS_MAX = 50_000
# The layout of each record type whose data may contain compressed names. The data of all other types is
# passed through as bytes.
_LAYOUTS_WITH_NAMES: Final[dict[int, type[Rdata]]] = {
    **{RdataType[name]: CNAME for name in ("CNAME", "NS", "PTR", "MD", "MF", "MB", "MG", "MR")},
    RdataType.MINFO: RP,
    RdataType.MX: MX,
    RdataType.RP: RP,
    RdataType.SOA: SOA,
    RdataType.SRV: SRV,
}


class MalformedMessage(Exception):
    """The bytes are not a valid DNS message."""


class DnsQuestion(NamedTuple):
    """The parts of a query that its answer depends on."""

    # The name, in lower case.
    name: Name
    type: int
    dnssec_ok: bool = False
    checking_disabled: bool = False
    # The resolvers that the cluster's DNS settings choose for it. Empty for those of the machine.
    upstream: tuple[Server, ...] = ()


class Record(NamedTuple):
    """A resource record."""

    name: dns.name.Name
    ttl: int
    data: Rdata

    @property
    def type(self) -> int:
        return int(self.data.rdtype)


class DnsAnswer(NamedTuple):
    """The content of a reply: its response code, its three sections of records, and its AA flag."""

    code: int
    records: Sequence[Record] = ()
    authority: Sequence[Record] = ()
    additional: Sequence[Record] = ()
    authoritative: bool = False

    def with_ttls(self, ttl_of: Callable[[Record], int]) -> "DnsAnswer":
        records, authority, additional = (
            [Record(each.name, ttl_of(each), each.data) for each in section]
            for section in (self.records, self.authority, self.additional)
        )
        return DnsAnswer(self.code, records, authority, additional, self.authoritative)


SERVFAIL: Final = DnsAnswer(Rcode.SERVFAIL)


class Header(NamedTuple):
    """A message's header. Its last four fields count the entries of the sections."""

    id: int
    # These include the opcode, and the low four bits of the response code.
    flags: int
    questions: int
    records: int
    authority: int
    additional: int

    @property
    def opcode(self) -> dns.opcode.Opcode:
        return dns.opcode.from_flags(self.flags)


class Message(NamedTuple):
    """A decoded query or reply."""

    header: Header
    # The question's name in its original upper and lower case, and its class, such as IN.
    name: dns.name.Name
    class_: int
    question: DnsQuestion
    answer: DnsAnswer
    # None unless the sender uses EDNS.
    edns_version: int | None
    # The size of the largest datagram that may be sent to the sender.
    udp_bytes: int


def parse_name(text: str) -> Name:
    """Splits a name such as "example.org" or "example.org." into its labels, in lower case."""
    return tuple(text.removesuffix(".").encode().lower().split(b"."))


def is_valid_name(name: Name) -> bool:
    """Returns whether a name and each of its labels are within DNS's limits on length."""
    return len(b".".join(name)) <= _NAME_MAX and all(0 < len(label) <= _LABEL_MAX for label in name)


def absolute(name: Name) -> dns.name.Name:
    """Converts a valid name for dnspython."""
    return dns.name.Name((*name, b""))


class _Parser(dns.wire.Parser):
    _labels = 0

    def get_name(self, origin: dns.name.Name | None = None, decompress: bool = True) -> dns.name.Name:
        name = super().get_name(origin, decompress)
        self._labels += len(name)
        if self._labels > _LABELS_MAX:
            raise MalformedMessage("names are too long")
        return name


class _Offsets(dict[Any, int]):
    """The offsets of a message's names, for compression.

    Its keys are the names' labels. dnspython's names take long to hash, and ignore case, so that the case of
    a question would spread to other names in its domains.
    """

    def get(self, name: dns.name.Name) -> int | None:  # type: ignore[override]
        return super().get(name.labels)

    def __setitem__(self, name: dns.name.Name, offset: int) -> None:
        super().__setitem__(name.labels, offset)


class _Records(NamedTuple):
    """Records that a `Renderer` adds together or not at all. An RRset for each would double the time."""

    records: Sequence[Record]

    def to_wire(self, file: BytesIO, compress: _Offsets, origin: None) -> int:
        for name, ttl, data in self.records:
            name.to_wire(file, compress)
            file.write(struct.pack("!HHIxx", data.rdtype, data.rdclass, ttl))
            start = file.tell()
            data.to_wire(file, compress)
            file.getbuffer()[start - 2 : start] = (file.tell() - start).to_bytes(2)
        return len(self.records)


def is_query(data: bytes) -> bool:
    """Returns whether the bytes have a complete header whose QR flag marks a query.

    Nothing else gets a reply, because two servers that reply to replies would never stop.
    """
    return len(data) >= HEADER_BYTES and not data[2] & 0x80


def decode_header(data: bytes) -> Header:
    """Decodes the header of a message that has at least HEADER_BYTES."""
    return Header(*struct.unpack_from("!6H", data))


def decode(data: bytes) -> Message:
    """Decodes a message, without the records if it is a truncated reply. Raises: MalformedMessage."""
    parser = _Parser(data)
    try:
        header = Header(*parser.get_struct("!6H"))
        if header.questions != 1:
            raise MalformedMessage("a message must have one question")
        name = parser.get_name()
        type_, class_ = parser.get_struct("!HH")
        counts = (0, 0, 0) if _TRUNCATED_REPLY & header.flags == _TRUNCATED_REPLY else header[3:]
        records, authority, others = ([_decode_record(parser) for _ in range(count)] for count in counts)
    except dns.exception.DNSException as error:
        raise MalformedMessage(str(error)) from error
    additional = [record for record in others if record.type != RdataType.OPT]
    opt = next((record for record in others if record.type == RdataType.OPT), None)
    if any(record.type == RdataType.OPT and record is not opt for record in (*records, *authority, *others)):
        raise MalformedMessage("a message may have one OPT record, in its additional section")
    # An OPT record has the high bits of the code, the version and flags as its TTL, and a size as its class.
    edns_flags = 0 if opt is None else opt.ttl
    version = None if opt is None else edns_flags >> 16 & 0xFF
    udp_bytes = PLAIN_UDP_BYTES if opt is None else min(max(opt.data.rdclass, PLAIN_UDP_BYTES), EDNS_BYTES)
    labels = tuple(label.lower() for label in name.labels[:-1])
    question = DnsQuestion(labels, type_, bool(edns_flags & DO), bool(header.flags & CD))
    answer = DnsAnswer(dns.rcode.from_flags(header.flags, edns_flags), records, authority, additional)
    return Message(header, name, class_, question, answer, version, udp_bytes)


def _decode_record(parser: _Parser) -> Record:
    name = parser.get_name()
    type_, class_, ttl, length = parser.get_struct("!HHIH")
    with parser.restrict_to(length):
        data = _LAYOUTS_WITH_NAMES.get(type_, GenericRdata).from_wire_parser(class_, type_, parser)
    return Record(name, ttl, data)


def encode_query(question: DnsQuestion, id_: int, *, edns: bool) -> bytes:
    """Encodes a query to a recursive resolver."""
    renderer = Renderer(id_, RD | (CD if question.checking_disabled else 0))
    renderer.add_question(absolute(question.name), question.type)
    if edns:
        renderer.add_edns(0, DO if question.dnssec_ok else 0, EDNS_BYTES)
    return _finish(renderer)


def encode_rejection(data: bytes) -> bytes:
    """Encodes the error reply to a malformed query."""
    header = decode_header(data)
    code = Rcode.NOTIMP if header.opcode else Rcode.FORMERR
    return _finish(Renderer(header.id, _reply_flags(header) | code))


def encode_reply(query: Message, answer: DnsAnswer, limit: int) -> bytes:
    """Encodes a reply of at most `limit` bytes.

    A truncated reply still has the records that fit, for the sake of clients without TCP.
    """
    code_flags, edns_flags = dns.rcode.to_flags(Rcode(answer.code))
    flags = _reply_flags(query.header) | code_flags | (AA if answer.authoritative else 0)
    renderer = Renderer(query.header.id, flags, limit)
    renderer.compress = _Offsets()
    renderer.add_question(query.name, query.question.type, query.class_)
    # Records with the question's name point to the question, so the client sees the case that it has sent.
    if query.name.labels[:-1] != query.question.name:
        renderer.compress[absolute(query.question.name)] = HEADER_BYTES
    renderer.reserve(0 if query.edns_version is None else _OPT_BYTES)
    try:
        for section, records in ((ANSWER, answer.records), (AUTHORITY, answer.authority)):
            for record in records:
                renderer.add_rrset(section, _Records([record]))
    except dns.exception.TooBig:
        renderer.flags |= TC
    else:
        # Additional records are optional. Either all or none are included, because a client would mistake a
        # partial set for the complete one (RFC 2181, section 9).
        with suppress(dns.exception.TooBig):
            renderer.add_rrset(ADDITIONAL, _Records(answer.additional))
    if query.edns_version is not None:
        renderer.release_reserved()
        renderer.add_edns(0, edns_flags | (DO if query.question.dnssec_ok else 0), EDNS_BYTES)
    return _finish(renderer)


def _reply_flags(query: Header) -> int:
    return QR | RA | dns.opcode.to_flags(query.opcode) | query.flags & (RD | CD)


def _finish(renderer: Renderer) -> bytes:
    renderer.write_header()
    return bytes(renderer.get_wire())
