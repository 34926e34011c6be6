"""Formats the members and paths of the WireGuard mesh as tables, for `orchestra mesh status` and doctor."""

from collections.abc import Sequence

from orchestra.cli.printing.tables import plain_table
from orchestra.features.mesh.model.status import MemberData, PathData
from orchestra.objects.printers.ages import human_duration


def members_table(members: Sequence[MemberData], now_seconds: int) -> str:
    """Returns a table with a row for each member."""
    header = ("NAME", "SITE", "STATUS", "MESH-ADDRESS", "OWN-ADDRESS", "WIREGUARD", "KEY-AGE")
    return plain_table(header, [_member_row(each, now_seconds) for each in members])


def _member_row(member: MemberData, now_seconds: int) -> list[str]:
    status = member["status"]
    if member["expires"]:
        status += f" ({human_duration(max(member['expires'] - now_seconds, 0))} left)"
    key_age = human_duration(max(now_seconds - member["keySince"], 0)) if member["keySince"] else "-"
    own_address = member["localAddress"] + (" (overlaps)" if member["usesMeshAddress"] else "")
    return [
        member["name"], member["site"], status, member["address"], own_address or "-",
        member["implementation"] or "-", key_age,
    ]  # fmt: skip


def one_per_pair(members: Sequence[MemberData]) -> list[tuple[str, PathData]]:
    """Returns each pair's path once, with the member that reports it, and the broken paths first.

    It prefers the report of an end that fails.
    """
    pairs: dict[frozenset[str], tuple[str, PathData]] = {}
    for member in members:
        for path in member["paths"]:
            pair = frozenset((member["name"], path["member"]))
            if pair not in pairs or (path["kind"] == "none" and pairs[pair][1]["kind"] != "none"):
                pairs[pair] = member["name"], path
    return sorted(pairs.values(), key=lambda each: each[1]["kind"] != "none")


def kind_text(path: PathData) -> str:
    """Returns the kind of a path in words."""
    relays = " and ".join(filter(None, (path["relay"], path.get("secondRelay"))))
    words = {"lan": "LAN", "nat": "through NAT", "relayed": f"relayed by {relays}", "none": "DOWN"}
    return words.get(path["kind"], path["kind"])


def latency_text(path: PathData) -> str:
    """Returns a path's round-trip time, or "-" if the path is down."""
    if path["kind"] == "none":
        return "-"
    milliseconds = path["latencyMs"]
    return f"{milliseconds:.1f} ms" if milliseconds < 10 else f"{milliseconds:.0f} ms"


def paths_table(paths: Sequence[tuple[str, PathData]], *, shows_problems: bool = True) -> str:
    """Returns a table of paths. Each comes with the name of the member at which it starts."""
    has_problems = shows_problems and any(path["problem"] for _, path in paths)
    header = ["FROM", "TO", "PATH", "LATENCY", "ENDPOINT", "CARRIES-PODS", "PROBLEM"]
    rows = [
        [
            name, path["member"], kind_text(path), latency_text(path), path["endpoint"] or "-",
            "yes" if path["carriesPods"] else "no", path["problem"],
        ]
        for name, path in paths
    ]  # fmt: skip
    columns = len(header) if has_problems else len(header) - 1
    return plain_table(header[:columns], [row[:columns] for row in rows])
