"""Formats UUIDs without the standard module `uuid`, which is slow both to import and to call."""


def uuid4_of(random_bits: int) -> str:
    """Returns a version 4 UUID (RFC 9562), given 128 random bits."""
    # Six of the bits are replaced by the version and the variant.
    digits = f"{random_bits & ~(0xF000_C000 << 48) | 0x4000_8000 << 48:032x}"
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
