"""Exponential back-off with jitter, for the delays between retries."""

import random

# Shared, because seeding a generator takes much longer than all the rest of making a Backoff.
_DEFAULT_RNG = random.Random()


class Backoff:
    """Delays that double from `initial_ms` up to `limit_ms`, each randomly shortened by up to half."""

    __slots__ = ("_initial_ms", "_limit_ms", "_next_ms", "_rng")

    def __init__(self, initial_ms: int, limit_ms: int, *, rng: random.Random | None = None) -> None:
        if not 0 < initial_ms <= limit_ms:
            raise ValueError(f"back-off needs 0 < initial ≤ limit: {initial_ms}, {limit_ms}")
        self._initial_ms = initial_ms
        self._limit_ms = limit_ms
        self._next_ms = float(initial_ms)
        self._rng = rng or _DEFAULT_RNG

    def next_ms(self) -> int:
        """Returns the delay before the next retry, and doubles the following delay."""
        wait = self._next_ms
        self._next_ms = min(wait * 2, float(self._limit_ms))
        return max(1, int(wait / 2 + self._rng.random() * wait / 2))

    def reset(self) -> None:
        """Starts from `initial_ms` again, after a success."""
        self._next_ms = float(self._initial_ms)
