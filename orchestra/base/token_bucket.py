"""A token bucket that computes delays, for rate limits.

It never sleeps: the caller calls `spend`, which returns how long to wait. A caller that would rather skip an
operation than wait calls `try_spend`.
"""

from orchestra.base.units import NS_PER_SECOND


class TokenBucketLimiter:
    """A token bucket whose balance may become negative (a debt). Times are monotonic nanoseconds.

    It gains `per_second` tokens each second, and holds at most `per_second * burst_seconds`. `debt_limit_ns`
    is the longest delay that `spend` returns. Any debt beyond that is forgiven, so the rate may be exceeded.
    """

    def __init__(self, per_second: int, burst_seconds: int, debt_limit_ns: int | None = None) -> None:
        self._ns_per_token = NS_PER_SECOND // per_second
        self._burst_ns = burst_seconds * NS_PER_SECOND
        self._debt_limit_ns = debt_limit_ns
        # The time at which the balance is zero: in the past if there are tokens, in the future if there is a
        # debt. None before the first use, when the bucket is full.
        self._zero_at_ns: int | None = None

    def spend(self, now_ns: int, tokens: int = 1) -> int:
        """Takes tokens, and returns the nanoseconds until the debt is repaid, or 0 if there is no debt."""
        # The bucket cannot be more than full.
        zero_at_ns = now_ns - self._burst_ns
        if self._zero_at_ns is not None:
            zero_at_ns = max(zero_at_ns, self._zero_at_ns)
        zero_at_ns += tokens * self._ns_per_token
        if self._debt_limit_ns is not None:
            zero_at_ns = min(zero_at_ns, now_ns + self._debt_limit_ns)
        self._zero_at_ns = zero_at_ns
        return max(0, zero_at_ns - now_ns)

    def try_spend(self, now_ns: int) -> bool:
        """Takes a token if the bucket has one, and returns whether it had."""
        if self._zero_at_ns is not None and self._zero_at_ns + self._ns_per_token > now_ns:
            return False
        self.spend(now_ns)
        return True
