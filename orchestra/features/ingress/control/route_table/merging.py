"""Merges the rules and certificates that several sources contribute to one host of the route table."""

from collections import Counter
from operator import itemgetter
from typing import Final

from orchestra.base.varint import varint
from orchestra.features.ingress.control.route_table.host_tls import (
    TlsPart,
    merge_tls,
    needed_client_certificates,
    with_client_certificates,
)
from orchestra.features.ingress.control.route_table.ranking import RankedRule, Tier
from orchestra.features.ingress.control.route_table.sources import (
    HostKey,
    HostPart,
    RouteConflict,
    namespace_of,
)
from orchestra.features.ingress.model.path_patterns import RuleOutline, serving_order
from orchestra.objects.exposure.verdicts import Exposure
from orchestra.pb import routes_v1_pb2 as routes

# The limits for one host name at one front. They keep an entry far below the size limit of a gRPC message.
RULES_PER_HOSTNAME_MAX: Final = 10_000
BYTES_PER_HOSTNAME_MAX: Final = 2 * 1024 * 1024
# A rule takes as much of the first limit as this many bytes take of the second.
_BYTES_PER_RULE: Final = BYTES_PER_HOSTNAME_MAX // RULES_PER_HOSTNAME_MAX

# The protobuf tag of Piece.host, which is encoded by hand.
_HOST_FIELD: Final = b"\x12"


def merge_host_parts(
    key: HostKey, parts: list[tuple[str, HostPart]]
) -> tuple[bytes, dict[str, list[RouteConflict]]]:
    """Returns the encoded Piece of a host, and the conflicts that each source loses at this host.

    parts: each source with its contribution, in the order in which they win ties.
    """
    host = routes.Host(front=key.front, name=key.name, one_label=key.one_label)
    conflicts: dict[str, list[RouteConflict]] = {}
    # (rank, rule, source) of each rule that fits into the host's limits.
    candidates: list[tuple[tuple[int, ...], RankedRule, str]] = []
    too_large = _sources_over_limits(parts)
    certificate_source = ""
    for source, part in parts:
        host.ends_search |= part.ends_search
        if part.exposure != Exposure():
            host.exposures.add(source=source, choice=part.exposure.choice, scope=part.exposure.scope)
        if source in too_large:
            conflicts[source] = [RouteConflict(key, "")]
            continue
        host.scripts.extend(part.scripts)
        candidates += ((rule.rank, rule, source) for rule in part.rules)
        if part.certificate and not certificate_source:
            host.certificate = part.certificate
            certificate_source = source
        elif part.certificate and part.certificate != host.certificate:
            conflicts[source] = [RouteConflict(key, certificate_source)]
    if any(part.tls is not None or part.stream is not None for _, part in parts):
        tls_parts = [TlsPart(name, it.tls, it.stream, it.rules, it.scripts) for name, it in parts]
        for loser, tls_winner, subject in merge_tls(host, tls_parts):
            conflicts.setdefault(loser, []).append(RouteConflict(key, tls_winner, subject=subject))
        needed = needed_client_certificates(host, tls_parts)
        candidates = [
            (rank, with_client_certificates(rule, needed[source]) if source in needed else rule, source)
            for rank, rule, source in candidates
        ]
    served: list[tuple[RankedRule, str]] = []
    # The rank and the source of the first rule with each set of match conditions.
    winners: dict[bytes, tuple[tuple[int, ...], str]] = {}
    for rank, rule, source in sorted(candidates, key=itemgetter(0)):
        if rule.is_widened:
            # The controller generated this rule, so a conflict about it would only confuse the user.
            served.append((rule, source))
        elif (winner := winners.get(rule.match)) is None:
            winners[rule.match] = rank, source
            served.append((rule, source))
        elif winner[0] == rank and winner[1] != source and rank[0] != Tier.UNSERVED_SIGN_IN:
            # Only equal ranks conflict. A rule of a later tier, such as a default backend, is meant to lose.
            conflicts.setdefault(source, []).append(RouteConflict(key, winner[1], rule.match))
    if any(rule.is_widened for rule, _ in served):
        # The widened rule for an invalid expression such as `/(` matches every path. It would hide another
        # namespace's valid rule for `/`, whose requests would all get an error. So `serving_order` moves a
        # widened rule behind the valid rules of other namespaces that it would hide entirely.
        outlines = [RuleOutline(source, rule.start, rule.is_widened) for rule, source in served]
        served = [served[index] for index in serving_order(outlines)]
    body = b"".join([host.SerializeToString(), *(rule.encoded for rule, _ in served)])
    return b"".join((_HOST_FIELD, varint(len(body)), body)), conflicts


def _sources_over_limits(parts: list[tuple[str, HostPart]]) -> set[str]:
    """Returns the sources whose rules do not fit into the host's limits. Usually these are the last ones."""
    sizes = {
        source: sum(len(rule.encoded) for rule in part.rules) + sum(each.ByteSize() for each in part.scripts)
        for source, part in parts
    }
    protected = {source for source, part in parts if part.protection is not None}
    if protected:
        # The smallest namespaces come first, so that a large one cannot push out another's protected rules.
        counts = Counter[str]()
        for source, part in parts:
            counts[namespace_of(source)] += sizes[source] + len(part.rules) * _BYTES_PER_RULE
        parts = sorted(parts, key=lambda each: counts[namespace_of(each[0])])
    left_out = set()
    size = 0
    rule_count = 0
    for source, part in parts:
        if (
            size + sizes[source] > BYTES_PER_HOSTNAME_MAX
            or rule_count + len(part.rules) > RULES_PER_HOSTNAME_MAX
        ):
            left_out.add(source)
        else:
            size += sizes[source]
            rule_count += len(part.rules)
    # Without a protected rule, the namespace's other rules might serve its paths.
    exposed = set(map(namespace_of, left_out & protected))
    return left_out | {source for source in sizes if namespace_of(source) in exposed}
