"""What the DNS server's messages keep as it was sent."""

import dns.message
from dns.rdata import GenericRdata
from dns.rdataclass import IN
from dns.rdatatype import HTTPS
from dns.rrset import from_rdata

from orchestra_agent.network.dns.messages import DnsAnswer, decode, encode_reply
from orchestra_agent.network.dns.zone import alias_record


def test_only_the_questions_own_name_gets_the_clients_case():
    query = decode(dns.message.make_query("WWW.Example.ORG", "A").to_wire())
    answer = DnsAnswer(0, [alias_record(query.question.name, (b"cdn", b"example", b"org"))])
    (alias,) = dns.message.from_wire(encode_reply(query, answer, 512)).answer
    assert alias.to_text() == "WWW.Example.ORG. 5 IN CNAME cdn.example.org."


def test_a_label_may_have_any_bytes():
    query = decode(dns.message.make_query("\\255a.example", "A").to_wire())
    assert query.question.name == (b"\xffa", b"example")


def test_data_without_names_is_passed_on_even_if_it_is_invalid():
    query = dns.message.make_query("a.example", "HTTPS")
    reply = dns.message.make_response(query)
    reply.answer.append(from_rdata("a.example.", 60, GenericRdata(IN, HTTPS, b"?")))
    passed = encode_reply(decode(query.to_wire()), decode(reply.to_wire()).answer, 512)
    assert passed[4:] == reply.to_wire()[4:]
