"""Formats the listing of `orchestra exposure`."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from orchestra.cli.printing.tables import plain_table
from orchestra.pb import insight_v1_pb2 as pb


def openings_table(openings: Iterable[pb.Opening], *, is_wide: bool, headers: bool) -> str:
    """Returns a table with the widest reach first."""
    header = ["NAME OR ADDRESS", "PORTS", "NAMESPACE", "SERVED BY", "REACHABLE FROM", "SIGN-IN"]
    if is_wide:
        header += ["PUBLIC AT", "PRIVATE AT"]
    rows = [_row(each)[: len(header)] for each in sorted(openings, key=lambda each: each.reach)]
    return plain_table(header, rows, headers=headers)


def _row(opening: pb.Opening) -> list[str]:
    return [
        opening.host or opening.address or "<nodes>",
        f"{_port_ranges(opening.ports)}/{opening.protocol}" if opening.ports else "-",
        opening.namespace or "-",
        opening.object,
        f"{opening.reach_text} (inherited)" if opening.inherited_at else opening.reach_text,
        opening.sign_in or "none",
        ",".join(opening.public_at) or "-",
        ",".join(opening.private_at) or "-",
    ]


def _port_ranges(ports: Sequence[int]) -> str:
    """Joins sorted numbers, as in "80,443,8000-8010"."""
    runs = ([port for _, port in run] for _, run in groupby(enumerate(ports), lambda each: each[1] - each[0]))
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def footnotes(listing: pb.ExposureResponse) -> Iterator[str]:
    trusted = "".join(f", {each}" for each in listing.trusted_networks)
    yield f"Private networks are the cluster, its LANs, its VPN{trusted}. Firewalls may close more."
    yield "SIGN-IN is what Orchestra asks for. An application may have a sign-in of its own."
    if any(each.reach == pb.Opening.FORWARDED for each in listing.openings):
        yield "Port forwarding: strangers reach it if a router or a cloud's NAT passes that port on."
    yield from listing.notes
    if any(each.inherited_at for each in listing.openings):
        yield "(inherited): open only since an upgrade. `orchestra exposure close-inherited` closes it."
    if listing.more_openings:
        yield f"{listing.more_openings} more are not listed."
    if listing.hidden:
        yield f"Left out, because you may not list them: {', '.join(listing.hidden)}."
