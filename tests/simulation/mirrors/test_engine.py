"""The model of DRBD does what the kernel's driver did, when `./scripts/vm mirror-model` recorded it."""

import json
from pathlib import Path

import pytest

from tests.simulation.mirrors import sequences

OBSERVED = json.loads(Path(__file__).with_name("observed.json").read_text())


@pytest.mark.parametrize("name", OBSERVED)
def test_the_model_agrees_with_the_driver(name: str) -> None:
    assert sequences.first_difference(OBSERVED[name]) == ""


def test_each_scripted_sequence_has_been_recorded() -> None:
    for name, steps in sequences.scripted().items():
        assert [step for step, _ in OBSERVED[name]] == steps
