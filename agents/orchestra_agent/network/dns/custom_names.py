"""Applies the cluster's DNS settings (see `objects/network/custom_dns`) to questions.

As in CoreDNS, the rules of the longest zone apply. If they neither answer nor forward a name, CoreDNS fails
the query, whereas the rules of the next shorter zone apply here.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from ipaddress import ip_address
from typing import Final

from dns.rcode import Rcode
from dns.rdatatype import RdataType

from orchestra.objects.network.custom_dns import SettingsFile
from orchestra.objects.network.custom_dns.reading import DnsSettings
from orchestra.objects.network.custom_dns.rules import ROOT, Rewrite, Server, Template, ZoneRules, is_in
from orchestra_agent.network.dns.messages import (
    SERVFAIL,
    DnsAnswer,
    DnsQuestion,
    Name,
    is_valid_name,
    parse_name,
)
from orchestra_agent.network.dns.zone import alias_record, answer_outside_zone, answer_with_pointer

_GROUP: Final = re.compile(r"\{(\w+)\}")
_NO_DATA: Final = DnsAnswer(Rcode.NOERROR, authoritative=True)


class CustomNames:
    """`is_own_server` tells whether an upstream resolver is really this DNS server."""

    def __init__(self, files: Sequence[SettingsFile], is_own_server: Callable[[Server], bool]) -> None:
        self._zones = DnsSettings(files).zones
        self._is_own_server = is_own_server
        self._compile = cache(_compile)
        # The first host name of each address, by the address's name for reverse lookups.
        self._pointers: dict[str, str] = {}
        for rules in self._zones.values():
            for name, addresses in rules.hosts.items():
                for address in addresses:
                    self._pointers.setdefault(address.reverse_pointer + ".", name)

    def rewritten(self, name: Name) -> Name:
        """Returns the name whose records answer for `name`."""
        text = _text(name)
        for rewrite in [each for rules in self._rules_for(name, name) for each in rules.rewrites]:
            if (new := self._rewrite(rewrite, text)) is not None:
                text = new
                if not rewrite.continues:
                    break
        result = tuple(text.removesuffix(".").encode("latin-1", "replace").split(b"."))
        return result if text != _text(name) and is_valid_name(result) else name

    def answer(self, question: DnsQuestion, original: Name, max_records: int) -> DnsAnswer | None:
        """Returns the answer of a template or of hosts. `original` is the name before it was rewritten."""
        text = _text(question.name)
        for rules in self._rules_for(question.name, original):
            has_other_type = False
            for template in rules.templates:
                groups = self._match(template, text)
                if groups is not None and _has_type(template, question.type):
                    return _answer_of(template, groups, question, max_records)
                has_other_type |= groups is not None and bool(template.records)
            if addresses := rules.hosts.get(text):
                packed = {each.packed for each in addresses}
                return answer_outside_zone(question.name, packed, question.type, max_records)
            if has_other_type and rules.forward_for(text) is None:
                # An upstream's NXDOMAIN for AAAA would make musl discard the template's A record too.
                return _NO_DATA
            if any(is_in(text, zone) for zone in rules.closed_zones):
                return _NO_DATA._replace(code=Rcode.NXDOMAIN)
        if question.type == RdataType.PTR and text in self._pointers:
            return answer_with_pointer(question.name, parse_name(self._pointers[text]))
        return None

    def routed(self, question: DnsQuestion, original: Name) -> DnsQuestion:
        """Returns the question with the resolvers that are to be asked."""
        text = _text(question.name)
        for rules in self._rules_for(question.name, original):
            if servers := self._servers(rules, text):
                return question._replace(upstream=servers)
        return question._replace(upstream=())

    def resolves_otherwise(self, question: DnsQuestion) -> bool:
        """Whether the settings answer a name, or give it other resolvers than the question has."""
        name = question.name
        is_rewritten = self.rewritten(name) != name
        is_answered = self.answer(question, name, max_records=1) is not None
        return is_rewritten or is_answered or self.routed(question, name) != question

    def _servers(self, rules: ZoneRules, name: str) -> tuple[Server, ...]:
        forward = rules.forward_for(name)
        return tuple(each for each in forward.servers if not self._is_own_server(each)) if forward else ()

    def _rules_for(self, name: Name, original: Name) -> Iterator[ZoneRules]:
        """Yields the rules that apply, up to the first that forward the name."""
        zones = [_text(each[start:]) for each in (original, name) for start in range(len(each))]
        for zone in dict.fromkeys((*zones, ROOT)):
            if (rules := self._zones.get(zone)) is not None:
                yield rules
                if self._servers(rules, _text(name)):
                    return

    def _rewrite(self, rewrite: Rewrite, name: str) -> str | None:
        match_type, old, new, _ = rewrite
        if match_type == "regex":
            groups = self._search(old, name)
            return None if groups is None else _expand(new, groups)
        if match_type == "prefix":
            return new + name.removeprefix(old) if name.startswith(old) else None
        if match_type == "suffix":
            return name.removesuffix(old) + new if name.endswith(old) else None
        if match_type == "substring":
            return name.replace(old, new) if old in name else None
        return new if name == old else None

    def _match(self, template: Template, name: str) -> dict[str, str] | None:
        if not any(is_in(name, zone) for zone in template.zones):
            return None
        if not template.patterns:
            return {"0": name}
        matches = (self._search(pattern, name) for pattern in template.patterns)
        return next((groups for groups in matches if groups is not None), None)

    def _search(self, pattern: str, name: str) -> dict[str, str] | None:
        """Returns the groups of a match, by number and by name."""
        return self._compile(pattern)(name)


def _compile(pattern: str) -> Callable[[str], dict[str, str] | None]:
    # Most settings have no pattern, and save the memory of this import.
    from orchestra.objects.cel.patterns import group_finder

    return group_finder(pattern)


def _text(name: Name) -> str:
    return b".".join(name).decode("latin-1") + "."


def _expand(text: str, groups: dict[str, str]) -> str:
    return _GROUP.sub(lambda reference: groups.get(reference[1], ""), text)


def _has_type(template: Template, type_: int) -> bool:
    own = RdataType[template.query_type]
    return own == type_ or RdataType.ANY in (own, type_)


def _answer_of(
    template: Template, groups: dict[str, str], question: DnsQuestion, max_records: int
) -> DnsAnswer:
    if template.code != "NOERROR" or not template.records:
        return _NO_DATA._replace(code=Rcode[template.code])
    addresses = set()
    for record_type, data in template.records:
        expanded = _expand(data, groups)
        if record_type == "CNAME":
            target = parse_name(expanded)
            if not is_valid_name(target):
                return SERVFAIL
            return _NO_DATA._replace(records=[alias_record(question.name, target)])
        try:
            addresses.add(ip_address(expanded).packed)
        except ValueError:
            # The groups of this name do not make an address.
            return SERVFAIL
    return answer_outside_zone(question.name, addresses, question.type, max_records)
