"""The verdict of `./scripts/soak` on the samples of a resource."""

import pytest

from scripts.soak_test.levelling import keeps_growing, levels

MINUTES = 120
LEVEL = {
    "constant": lambda minute: 50,
    "a cache that fills in the first hour": lambda minute: min(minute, 60),
    "a sawtooth": lambda minute: 10 * (minute % 7),
    "one step": lambda minute: 500 if minute > 90 else 50,
    "peaks that get higher": lambda minute: 50 + minute if minute % 5 == 0 else 50,
    "growth within the tolerance": lambda minute: minute / 20,
}
LEAKING = {
    "a steady leak": lambda minute: 1000 + minute / 5,
    "a leak under a sawtooth": lambda minute: 100 * (minute % 5) + minute / 5,
    "a leak with every reboot": lambda minute: 3 * (minute // 10),
    "a leak below the peak of the start": lambda minute: 1000 if minute < 30 else minute,
}


@pytest.mark.parametrize("shape", [*LEVEL, *LEAKING])
def test_only_sustained_growth_is_a_leak(shape):
    value_at = (LEVEL | LEAKING)[shape]
    samples = [(60 * minute, value_at(minute)) for minute in range(MINUTES + 1)]
    assert keeps_growing(levels(samples, 60 * MINUTES), tolerance=2) == (shape in LEAKING)


def test_a_machine_whose_samples_end_early_gets_no_verdict():
    with pytest.raises(ValueError, match="only 0 samples"):
        levels([(60 * minute, 50) for minute in range(90)], 60 * MINUTES)
