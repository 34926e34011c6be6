"""The allocator finds devices for random small claims exactly if trying every assignment finds some."""

import itertools
import random
from collections.abc import Iterator
from typing import NamedTuple

from tests.unit.control.scheduling.devices.making import DRIVER, claim, device, option, slice_of
from tests.unit.control.scheduling.devices.test_allocator import OF_DRIVER, holding, needs_of


class Option(NamedTuple):
    """An alternative of a request. A count of None asks for all devices that are not on the avoided bus."""

    count: int | None
    avoided_bus: int


class Wish(NamedTuple):
    """A claim, whose constraint on the bus applies to the requests with the numbers in `constrained`."""

    requests: list[list[Option]]
    constraint: str
    constrained: list[int]


# For each request of a claim: the number of the chosen alternative, and the names of its devices.
Assignment = tuple[tuple[int, frozenset[str]], ...]


def random_wish(rng: random.Random) -> Wish:
    requests = [
        [Option(rng.choice([1, 1, 1, 2, 2, None]), rng.randrange(4)) for _ in range(rng.randint(1, 2))]
        for _ in range(rng.randint(1, 2))
    ]
    constrained = [number for number in range(len(requests)) if rng.random() < 0.6]
    return Wish(requests, rng.choice(["matchAttribute", "distinctAttribute"]), constrained)


def claim_for(name: str, wish: Wish):
    requests = [
        [option(each.count, f"{OF_DRIVER}.bus != {each.avoided_bus}") for each in request]
        for request in wish.requests
    ]
    constraint = {wish.constraint: f"{DRIVER}/bus", "requests": [f"r{each}" for each in wish.constrained]}
    return claim(
        name,
        *(each[0] if len(each) == 1 else each for each in requests),
        constraints=[constraint] if wish.constrained else [],
    )


def assignments(wish: Wish, buses: dict[str, int]) -> Iterator[Assignment]:
    """Yields all ways to satisfy a claim's selectors and constraint, even ways that use a device twice."""

    def ways(request: list[Option]) -> Iterator[tuple[int, frozenset[str]]]:
        for number, each in enumerate(request):
            matching = [name for name, bus in buses.items() if bus != each.avoided_bus]
            for names in itertools.combinations(matching, each.count or len(matching) or 1):
                yield number, frozenset(names)

    for assignment in itertools.product(*map(ways, wish.requests)):
        values = [buses[name] for number in wish.constrained for name in assignment[number][1]]
        allowed = 1 if wish.constraint == "matchAttribute" else len(values)
        if not values or len(set(values)) == allowed:
            yield assignment


def is_exclusive(solution: tuple[Assignment, ...], in_use: list[str]) -> bool:
    names = in_use + [name for assignment in solution for _, chosen in assignment for name in chosen]
    return len(names) == len(set(names))


def assignment_in(allocation) -> Assignment:
    chosen = []
    for name, results in itertools.groupby(allocation.devices.results, lambda result: result.request):
        chosen.append((int(name.partition("/s")[2] or 0), frozenset(each.device for each in results)))
    return tuple(chosen)


def test_the_search_agrees_with_trying_every_assignment() -> None:
    rng = random.Random(1)
    verdicts = []
    for _ in range(150):
        buses = {f"d{index}": rng.randrange(3) for index in range(5)}
        in_use = rng.sample(list(buses), rng.randrange(2))
        wishes = [random_wish(rng) for _ in range(rng.randint(1, 2))]
        needs = needs_of(
            [claim_for(f"c{number}", wish) for number, wish in enumerate(wishes)],
            slice_of("a1", *(device(name, bus=bus) for name, bus in buses.items())),
            holding("other", *in_use),
        )
        by_claim = [[each for each in assignments(w, buses) if is_exclusive((each,), in_use)] for w in wishes]
        verdicts.append(any(is_exclusive(each, in_use) for each in itertools.product(*by_claim)))
        assert ("a1" in needs.solutions) == verdicts[-1], (buses, in_use, wishes)
        if verdicts[-1]:
            found = tuple(map(assignment_in, needs.allocations_on("a1")))
            assert is_exclusive(found, in_use)
            assert all(each in valid for each, valid in zip(found, by_claim, strict=True))
    assert 30 < sum(verdicts) < 120
