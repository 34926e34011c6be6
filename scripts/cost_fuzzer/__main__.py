"""The command line of `./scripts/fuzz-costs`: runs the search on a cluster, and reports the masters' pauses."""

import argparse
import asyncio
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from orchestra.aio.loop_monitor import BUCKET_BOUNDS_SECONDS
from scripts.cost_fuzzer.masters import CLOCKS, Masters, Reading, running_masters
from scripts.cost_fuzzer.search import KNOWN, SMALL, Input, Search
from scripts.cost_fuzzer.sending import Sender, Sent
from scripts.cost_fuzzer.trial import carry_out
from scripts.harness.bundled_crds import gateway_crd
from scripts.harness.own_network import own_network

PAUSE_SECONDS_MAX: Final = 0.1
_MOST_EXPENSIVE_SHOWN: Final = 5


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/fuzz-costs",
        description="Sends three masters the most expensive requests that it can find. Exits with 1 if a "
        "master's event loop pauses for more than 100 ms, a master runs out of memory, or there is an election.",
    )
    add = parser.add_argument
    add("--seconds", type=float, default=300, help="how long it searches (default: %(default)g)")
    add("--seed", type=int, default=1, help="of all random choices (default: %(default)d)")
    add("--memory-mb", type=int, default=1024, help="the cap of each master's data (default: %(default)d)")
    add("--known", action="store_true", help="begin with the inputs that have paused a master before")
    add(
        "--replay", nargs="+", type=Input.parse, metavar="INPUT", help="send only these, as a run prints them"
    )
    add("--wall-clock", action="store_true", help="on a quiet machine: check pauses by the wall clock too")
    add("--log-ms", type=int, default=100, help="print the stack of a turn this long (default: %(default)d)")
    return parser.parse_args()


def _inputs(options: argparse.Namespace, search: Search) -> Iterator[Input]:
    if options.replay:
        yield from options.replay
        return
    if options.known:
        yield from KNOWN
    end = time.monotonic() + options.seconds
    while time.monotonic() < end:
        yield search.propose()


async def _install_gateway_api(sender: Sender) -> None:
    """These large definitions are inputs themselves."""
    for plural in ("gatewayclasses", "gateways", "httproutes"):
        answer = await sender.write(Sent(gateway_crd(plural)), "apply")
        if not answer.is_success:
            raise RuntimeError(f"the definition of {plural} was refused: {answer.text}")


async def _fuzz(masters: Masters, options: argparse.Namespace) -> bool:
    """Sends the inputs and prints the report. Returns whether the masters have passed."""
    senders = [Sender(masters, name) for name in masters.cluster.masters]
    search = Search(options.seed)
    rng = random.Random(options.seed)
    await masters.settle()
    masters.new_findings()
    before = await masters.readings()
    await _install_gateway_api(senders[0])
    costs: list[tuple[float, Input]] = []
    is_out_of_memory = False
    for number, wanted in enumerate(_inputs(options, search)):
        began = masters.cpu_seconds()
        tried, answer = await carry_out(rng.choice(senders), wanted, f"f{number}")
        if tried.size > SMALL:
            await masters.settle()
        cost = masters.cpu_seconds() - began
        search.learn(tried, cost, was_stored=answer.is_success)
        costs.append((cost, tried))
        findings = masters.new_findings()
        is_out_of_memory |= any("MemoryError" in each for each in findings)
        if findings or wanted.size > SMALL:
            why = answer.text.rpartition('"message":')[2][:120]
            print(f"{cost:6.2f} s  {tried}  {answer.status} {why}", *findings, sep="\n          ", flush=True)
    for sender in senders:
        await sender.channel.close()
    print(f"\nTried {len(costs)} inputs. The most expensive, in processor time of all masters:")
    for cost, tried in sorted(costs, reverse=True)[:_MOST_EXPENSIVE_SHOWN]:
        print(f"{cost:6.2f} s  {tried}")
    return _report(before, await masters.readings(), options.wall_clock) and not is_out_of_memory


def _report(before: Mapping[str, Reading], after: Mapping[str, Reading], by_wall_clock: bool) -> bool:
    """Prints each master's longest pause and its terms. Returns whether they are as they should be."""
    print("\nThe longest pause of each master's loop, and in brackets how many were over 100 ms:")
    has_passed = True
    for name, reading in after.items():
        cells = []
        for clock in CLOCKS:
            turns = reading.turns[clock].since(before[name].turns[clock])
            too_long = turns.over[BUCKET_BOUNDS_SECONDS.index(PAUSE_SECONDS_MAX)]
            cells.append(f"{clock} {turns.longest_s * 1000:4.0f} ms ({too_long})")
            if too_long and (by_wall_clock or clock != "wall clock"):
                has_passed = False
        has_passed &= reading.term == before[name].term
        terms = f"term {before[name].term} to {reading.term}"
        print(name, *cells, terms, f"peak memory {reading.peak_mb:.0f} MB", sep="   ")
    return has_passed


async def _run(options: argparse.Namespace, folder: Path) -> bool:
    async with running_masters(folder, options.memory_mb, options.log_ms) as masters:
        return await _fuzz(masters, options)


def main() -> int:
    """Runs the program. Returns its exit code."""
    options = _options()
    folder = Path(tempfile.mkdtemp(prefix="orchestra-fuzz-costs-"))
    print(f"The masters' logs are in {folder}, and stay there if the run fails.", flush=True)
    with own_network():
        has_passed = asyncio.run(_run(options, folder))
    print("passed" if has_passed else "FAILED")
    if has_passed:
        shutil.rmtree(folder)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
