"""Which ranges of ids a node keeps from pods."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.runtime.spawner.isolation.id_ranges import COUNT, FIRST, SIZE, taken_ranges

NEAR = st.integers(FIRST - 2 * SIZE, FIRST + 6 * SIZE)


def test_users_groups_and_their_subordinate_ids_are_left_out() -> None:
    accounts = b"root:x:0:0::/root:/bin/sh\r\nj\xfcrgen:x:%d:%d::/:\nstaff:x:%d:\n+::::::" % (
        FIRST, FIRST + 2 * SIZE - 1, FIRST + 9 * SIZE,
    )  # fmt: skip
    delegated = b"# note\npi:100000:65536\nlxd:%d:%d\r\nnone:%d:0" % (
        FIRST + 4 * SIZE,
        SIZE + 1,
        FIRST + 7 * SIZE + 1,
    )
    assert taken_ranges(accounts, delegated) == {0, 1, 4, 5, 9}
    assert taken_ranges(b"", b"all:1:4294967294") == set(range(COUNT))


@given(NEAR, st.integers(1, 3 * SIZE))
def test_a_range_is_taken_exactly_if_it_overlaps(first: int, count: int) -> None:
    starts = {index: FIRST + index * SIZE for index in range(12)}
    overlapping = {index for index, start in starts.items() if first < start + SIZE and start < first + count}
    assert taken_ranges(b"", b"u:%d:%d" % (first, count)) == overlapping


@given(
    st.lists(st.sampled_from([b":", b"\n", b" ", b"-", b"9" * 5000, b"%d" % FIRST]) | st.binary(max_size=3))
)
def test_any_file_is_read(pieces: list[bytes]) -> None:
    assert taken_ranges(b"".join(pieces), b"".join(pieces)) <= set(range(COUNT))
