"""Tags of containers' processes."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.runtime.spawner.linux import process_tags

NODES = st.integers(1, (1 << 40) - 1)
COUNTERS = st.integers(0, (1 << process_tags.COUNTER_BITS) - 1)
# The least value of `unlimited`: on 32-bit kernels for MIPS.
INFINITY = 0x7FFFFFFF


@given(NODES, COUNTERS)
def test_limits_stay_below_infinity_on_every_kernel(node: int, counter: int) -> None:
    tag = node << process_tags.COUNTER_BITS | counter
    soft, hard = process_tags.limits_of(tag)
    assert 0 <= soft < hard < INFINITY
    assert process_tags.hash_from(soft, hard) == process_tags.hash_of(tag)


@given(NODES, COUNTERS)
def test_a_container_with_the_whole_tag_in_both_limits_has_the_same_hash(node: int, counter: int) -> None:
    """0.3.0 sets the whole tag as both limits."""
    tag = node << process_tags.COUNTER_BITS | counter
    if tag > 1 << process_tags.COUNTER_BITS:
        assert process_tags.hash_from(tag, tag) == process_tags.hash_of(tag)


@given(st.integers(-1, 1 << 63), st.integers(-1, 1 << 63))
def test_limits_set_by_others_are_no_tag(soft: int, hard: int) -> None:
    if hard == -1 or soft > hard or (hard >= INFINITY and soft != hard):
        assert process_tags.hash_from(soft, hard) == 0
