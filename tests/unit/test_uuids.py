"""Our UUIDs equal those of the standard library."""

import random
from uuid import UUID

from orchestra.base.uuids import uuid4_of


def test_the_same_bits_give_the_same_uuid() -> None:
    for bits in (0, (1 << 128) - 1, random.Random(1).getrandbits(128)):
        assert uuid4_of(bits) == str(UUID(int=bits, version=4))
