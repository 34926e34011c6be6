"""File names in restic's trees, and patterns of exclusions."""

import random

from orchestra.features.backups.restic.nodes import decode_tree, encode_time, encode_tree, mtime_of
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy


def test_any_name_survives_a_tree():
    rng = random.Random(0)
    names = {bytes(rng.choices(b'\\"xuU0a\n\xc3\xa9', k=6)) + rng.randbytes(2) for _ in range(2000)}
    assert list(decode_tree(encode_tree({name: {} for name in names}))) == sorted(names)


def test_any_time_survives_a_node():
    rng = random.Random(0)
    for time_ns in (rng.randrange(-6 * 10**19, 25 * 10**19) for _ in range(500)):
        assert mtime_of({"mtime": encode_time(time_ns)}) == time_ns
    assert mtime_of({"mtime": "1970-01-01T01:00:01.5+01:00"}) == 1_500_000_000
    assert mtime_of({"mtime": "1969-12-31T23:59:59Z"}) == -1_000_000_000


def test_no_pattern_fails_or_excludes_the_root():
    rng = random.Random(0)
    for _ in range(2000):
        text = "".join(rng.choices("a*?[]!\\/.-", k=rng.randrange(9))).replace("..", "a")
        policy = CopyPolicy(excludes=[text])
        assert not policy.is_excluded(b"")
        assert not policy.is_excluded(b"other/\xff") or {"*", "?"} & set(text)
