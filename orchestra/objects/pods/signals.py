"""The signal names that are valid in a container's `lifecycle.stopSignal`, with their numbers on Linux."""

from collections.abc import Mapping
from types import MappingProxyType

# The standard signals, in the order of their numbers from 1.
_NAMES = (
    "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN "
    "TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"
)
_REALTIME = {f"SIGRTMIN+{n}": 34 + n for n in range(1, 16)} | {f"SIGRTMAX-{n}": 64 - n for n in range(1, 15)}
# These numbers are the same on x86 and ARM.
SIGNALS: Mapping[str, int] = MappingProxyType(
    {f"SIG{name}": number for number, name in enumerate(_NAMES.split(), 1)}
    | {"SIGIOT": 6, "SIGCLD": 17, "SIGPOLL": 29, "SIGRTMIN": 34, "SIGRTMAX": 64}
    | _REALTIME
)
