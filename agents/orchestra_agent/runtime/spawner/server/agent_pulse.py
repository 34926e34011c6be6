"""Notices that the agent is frozen: its process is suspended, or its event loop is blocked.

The agent sends a *pulse* every PULSE_S seconds. One that has sent none, such as an agent of 0.7.0, never
counts as frozen.
"""

from __future__ import annotations

PULSE_S = 0.75
# The leader ends the session of a frozen agent after 2 to 3 s. The death notice must have arrived by then.
_NOTICE_S = 1.5
# By now the clients of `attach` have lost their streams together with the session.
_DETACH_S = 3.0
# A resumed agent needs a moment to see that its session has ended, and another to complete the next one.
_STEADY_PULSES = 4


class AgentPulse:
    """The deadlines that follow from the last pulse. Times are by the monotonic clock."""

    def __init__(self) -> None:
        # 0 if the step is not needed, or has been taken.
        self._notice_at = 0.0
        self._detach_at = 0.0
        # The pulses in a row that were on time and reported a session.
        self._session_pulses = 0

    @property
    def is_steady(self) -> bool:
        """Whether the agent has been running with a session for so long that it needs no death notice."""
        return self._session_pulses >= _STEADY_PULSES

    def record(self, now: float, *, has_session: bool) -> None:
        """Records a pulse. Only a session earns a notice, or stalls could postpone a node's loss forever."""
        self._session_pulses = self._session_pulses + 1 if has_session else 0
        self._notice_at = now + _NOTICE_S if has_session else 0.0
        self._detach_at = now + _DETACH_S

    def timeouts(self, now: float) -> list[float]:
        return [moment - now for moment in (self._notice_at, self._detach_at) if moment]

    def take_due_notice(self, now: float) -> bool:
        """Returns True once for each silence, when it is time to send the death notice."""
        if not 0 < self._notice_at <= now:
            return False
        self._notice_at = 0.0
        self._session_pulses = 0
        return True

    def take_due_detach(self, now: float) -> bool:
        """Returns True once for each silence, when containers must stop waiting for attached clients."""
        if not 0 < self._detach_at <= now:
            return False
        self._detach_at = 0.0
        return True
