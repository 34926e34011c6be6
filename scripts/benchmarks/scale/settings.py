"""The variables that choose what `./scripts/bench scale` runs."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

# Every run joins the nodes and fills the cluster, or starts a kept one. These phases follow, in this order.
PHASES = ("idle", "api", "handover", "kill", "power")


@dataclass(frozen=True, slots=True)
class Settings:
    """Each field has a variable, such as ORCHESTRA_BENCH_NODES for `nodes`."""

    nodes: tuple[int, ...] = (50, 500, 5000)
    masters: int = 3
    # More flags for the masters.
    flags: tuple[str, ...] = ()
    phases: tuple[str, ...] = PHASES
    # The folder that keeps filled clusters and the logs of the last run.
    keep: Path | None = None
    # How long idle use and API calls are measured, and how long a new leader is watched.
    seconds: int = 20
    # Kubernetes runs beside each size up to this many nodes.
    kubernetes: int = 500


def _number(name: str, text: str, least: int) -> int:
    if not text.isdecimal() or int(text) < least:
        raise ValueError(f'ORCHESTRA_BENCH_{name} takes whole numbers from {least} on, not "{text}"')
    return int(text)


def settings_of(environment: Mapping[str, str], default: Settings) -> Settings:
    """Reads the variables. Raises: ValueError."""

    def words(name: str, otherwise: tuple[object, ...]) -> list[str]:
        text = environment.get(f"ORCHESTRA_BENCH_{name}") or ",".join(map(str, otherwise))
        return [word.strip() for word in text.split(",")]

    def number(name: str, otherwise: int, least: int) -> int:
        return _number(name, ",".join(words(name, (otherwise,))), least)

    phases = words("PHASES", default.phases)
    if unknown := set(phases) - {"fill", *PHASES}:
        raise ValueError(
            f'ORCHESTRA_BENCH_PHASES has "{min(unknown)}": choose from fill, {", ".join(PHASES)}'
        )
    keep = environment.get("ORCHESTRA_BENCH_KEEP")
    return Settings(
        nodes=tuple(sorted({_number("NODES", word, 2) for word in words("NODES", default.nodes)})),
        masters=number("MASTERS", default.masters, 1),
        flags=tuple(shlex.split(environment.get("ORCHESTRA_BENCH_FLAGS", ""))),
        phases=tuple(each for each in PHASES if each in phases),
        keep=Path(keep).absolute() if keep else default.keep,
        seconds=number("SECONDS", default.seconds, 1),
        kubernetes=number("KUBERNETES", default.kubernetes, 0),
    )
