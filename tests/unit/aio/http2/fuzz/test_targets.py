"""The targets of `scripts/fuzz` hold for inputs that are the same in every run, too."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.unit.aio.http2.fuzz.targets import TARGETS

inputs = st.integers(0, 400).flatmap(lambda size: st.binary(min_size=size, max_size=size))
# A dialogue moves megabytes.
EXAMPLES = {"dialogues": 60}


@pytest.mark.parametrize("target", TARGETS)
def test_any_input_holds(target: str) -> None:
    settings(max_examples=EXAMPLES.get(target, 300))(given(inputs)(TARGETS[target]))()
