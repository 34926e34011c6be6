"""Formats the answer of `orchestra status` from the leader's overview of a cluster, without I/O.

The overview has cards only for the first nodes and applications, the unhealthy ones first. The state BAD
needs attention, and BUSY means that something is starting, or for a problem that it is only a warning.
"""

import re
import shlex
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.cli.printing.tabs import align, printable
from orchestra.features.diagnosis.commands.problems import STATIC_PODS, name_of, problem_data, ref_data
from orchestra.pb import insight_v1_pb2 as pb

# These limits keep the answer on one screen.
NODES_MAX: Final = 6
APPLICATIONS_MAX: Final = 15
_ADDRESSES_MAX: Final = 2


class Verdict(NamedTuple):
    """The state of a cluster as a whole."""

    # Whether all masters, nodes, applications and sites that the user may see are ready.
    is_healthy: bool
    text: str


def verdict_of(overview: pb.OverviewUpdate) -> Verdict:
    """Decides whether a cluster that answers is healthy."""
    summary = overview.summary
    if summary.applications.get("BAD") or any(problem.state == pb.BAD for problem in summary.problems):
        return Verdict(False, "running, with problems")
    if "pods" in summary.hidden:
        return Verdict(False, "running; your role does not allow checking its applications")
    if starting := summary.applications.get("BUSY", 0):
        subject = "1 application is" if starting == 1 else f"{starting} applications are"
        return Verdict(False, f"running; {subject} not ready yet")
    return Verdict(True, "running")


def overview_as_data(overview: pb.OverviewUpdate) -> dict[str, object]:
    """Returns the lists of `status -o json`."""
    summary = overview.summary
    return {
        "masters": [
            {
                "name": it.name,
                "address": it.address,
                "leads": it.leads,
                "state": pb.State.Name(it.state).lower(),
            }
            for it in summary.masters
        ],
        "nodes": [_card_as_data(card) for card in _cards(overview, overview.nodes)],
        "applications": [_card_as_data(card) for card in _cards(overview, overview.applications)],
        "problems": list(map(problem_data, summary.problems)),
        "omitted": {
            "nodes": overview.nodes.total - len(overview.nodes.keys),
            "applications": overview.applications.total - len(overview.applications.keys),
            "problems": summary.more_problems,
        },
        "forbidden": list(summary.hidden),
    }


def _card_as_data(card: pb.Card) -> dict[str, object]:
    return {
        **ref_data(card.ref),
        "state": pb.State.Name(card.state).lower(),
        "status": card.status,
        "addresses": [*card.gateway_urls, *card.addresses],
    }


def member_lines(overview: pb.OverviewUpdate) -> list[str]:
    """Returns the lines about masters and nodes, each with a tab after its title."""
    summary = overview.summary
    lines = []
    if summary.masters:
        masters = [
            _with_remark(each.name, _master_remark(each, is_alone=len(summary.masters) == 1))
            for each in summary.masters
        ]
        well = sum(each.state == pb.WELL for each in summary.masters)
        lines.append(f"Masters:\t{well} of {len(masters)} ready: {', '.join(masters)}")
    if "nodes" not in summary.hidden:
        total = overview.nodes.total
        names = [
            _with_remark(card.ref.name, "" if card.state == pb.WELL else card.status.lower())
            for card in _cards(overview, overview.nodes)
        ]
        if total > len(names):
            names.append("...")
        ready = total - summary.nodes.get("BAD", 0)
        lines.append(f"Nodes:\t{ready} of {total} ready: {', '.join(names)}" if total else "Nodes:\tnone")
    return lines


def _master_remark(master: pb.Master, *, is_alone: bool) -> str:
    if master.state != pb.WELL:
        return "not ready"
    return "leads" if master.leads and not is_alone else ""


def _with_remark(name: str, remark: str) -> str:
    return f"{name} ({remark})" if remark else name


def _cards(overview: pb.OverviewUpdate, listing: pb.Listing) -> list[pb.Card]:
    by_key = {card.key: card for card in overview.cards}
    return [by_key[key] for key in listing.keys if key in by_key]


def own_applications(overview: pb.OverviewUpdate) -> list[pb.Card]:
    """Returns the cards of the applications, without Orchestra's own static pods while those are healthy."""
    return [
        card
        for card in _cards(overview, overview.applications)
        if card.state != pb.WELL or (card.ref.kind, card.ref.namespace) != (STATIC_PODS, "kube-system")
    ]


def application_lines(overview: pb.OverviewUpdate) -> list[str]:
    """Returns a table of the applications, with their addresses."""
    cards = own_applications(overview)
    if not cards:
        return [] if "pods" in overview.summary.hidden else ["No applications."]
    ready_nodes = [card for card in _cards(overview, overview.nodes) if card.state != pb.BAD]
    node_address = next((address for card in ready_nodes for address in card.addresses), "")
    rows = ["NAMESPACE\tAPPLICATION\tSTATUS\tADDRESS"]
    for card in cards:
        addresses = "  ".join(_addresses(card, node_address)[:_ADDRESSES_MAX])
        rows.append(f"{card.ref.namespace}\t{name_of(card.ref)}\t{card.status}\t{addresses}")
    lines = [line.rstrip() for line in printable(align("\n".join(rows), padding=3)).split("\n")]
    if more := overview.applications.total - len(overview.applications.keys):
        lines.append(f"... and {more} more: orchestra get all -A")
    return lines


def _addresses(card: pb.Card, node_address: str) -> list[str]:
    """Returns the addresses that work from outside the cluster, or else the names inside it."""
    outside = [address for address in (*card.gateway_urls, *card.addresses) if "://" in address]
    inside = []
    for address in card.addresses:
        node_port = re.search(r"\(node port ([0-9]+)\)$", address)
        if node_port and node_address:
            outside.append(host_port(node_address, int(node_port[1])))
        elif node_port:
            # No node is ready, or the user may not see the nodes.
            outside.append(f"port {node_port[1]} of any node")
        elif "://" not in address:
            inside.append(address)
    return outside or [f"{address} (inside the cluster)" for address in inside[:1]]


def why_command(subject: pb.Ref, flags: Sequence[str]) -> str:
    """Returns the command that explains the state of an object."""
    words = ["get", "pods"] if subject.kind == STATIC_PODS else ["why", name_of(subject)]
    namespace = ["-n", subject.namespace] if subject.namespace else []
    return shlex.join(["orchestra", *words, *namespace, *flags])
