"""The decoders hold for valid inputs with seeded changes. `scripts/fuzz` searches further."""

import random

import pytest

from tests.unit.fuzz.decoders import TARGETS


@pytest.mark.parametrize("name", TARGETS)
def test_changed_inputs_hold(name):
    (target, seeds), rng = TARGETS[name], random.Random(name)
    for seed in seeds:
        target(seed)
    for _ in range(500):
        data = bytearray(rng.choice(seeds))
        for _ in range(rng.randint(1, 3)):
            at, other, size = (
                rng.randint(0, len(data)),
                rng.randint(0, len(data)),
                rng.choice((1, 1, 1, 4, 16)),
            )
            data[at : at + size] = rng.choice(
                (rng.randbytes(size), bytes([rng.randrange(128)]), data[other : other + size], b"")
            )
        target(bytes(data))
