"""The memory of keys that were derived from passwords."""

import hashlib

import pytest

from orchestra.features.backups.restic import derived_keys
from orchestra.features.backups.restic.keys import Key, temporary_key

INPUTS = {"password": "swordfish", "salt": b"salt", "length": 32, "n": 4, "r": 1, "p": 1}


@pytest.fixture(autouse=True)
def _forgetting():
    derived_keys.remembered.clear()
    yield
    derived_keys.remembered.clear()


@pytest.mark.parametrize(
    "change", [{"password": "swordfisch"}, {"salt": b"sal"}, {"length": 64}, {"n": 2}, {"r": 2}, {"p": 2}]
)
def test_each_input_gives_its_own_key(change):
    for inputs in (INPUTS, INPUTS | change, INPUTS):
        costs = {name: inputs[name] for name in ("salt", "n", "r", "p")}
        expected = hashlib.scrypt(inputs["password"].encode(), dklen=inputs["length"], **costs)
        assert derived_keys.derive(**inputs) == expected
    assert len(derived_keys.remembered) == 2


def test_a_key_in_use_outlasts_any_number_of_others():
    derived_keys.derive(**INPUTS)
    (digest,) = derived_keys.remembered
    derived_keys.remember({digest: b"not derived again"})
    for number in range(100):
        derived_keys.derive(**INPUTS | {"salt": b"%d" % number})
        assert derived_keys.derive(**INPUTS) == b"not derived again"
    assert len(derived_keys.remembered) == 64


def test_temporary_keys_are_not_remembered():
    temporary_key(Key.random())
    assert not derived_keys.remembered
