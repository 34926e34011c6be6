"""File names in restic's trees, and patterns of exclusions."""

import random

from orchestra_agent.volumes.copier.amending.nodes import decode_tree, encode_tree
from orchestra_agent.volumes.copier.live.policy import CopyPolicy


def test_any_name_survives_a_tree():
    rng = random.Random(0)
    names = {bytes(rng.choices(b'\\"xuU0a\n\xc3\xa9', k=6)) + rng.randbytes(2) for _ in range(2000)}
    assert list(decode_tree(encode_tree({name: {} for name in names}))) == sorted(names)


def test_no_pattern_fails_or_excludes_the_root():
    rng = random.Random(0)
    for _ in range(2000):
        text = "".join(rng.choices("a*?[]!\\/.-", k=rng.randrange(9))).replace("..", "a")
        policy = CopyPolicy(excludes=[text])
        assert not policy.is_excluded(b"")
        assert not policy.is_excluded(b"other/\xff") or {"*", "?"} & set(text)
