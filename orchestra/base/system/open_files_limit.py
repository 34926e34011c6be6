"""Increases RLIMIT_NOFILE, for processes that hold many connections or files."""

import contextlib

# On macOS the hard limit is infinite, but a soft limit above this value is refused. Source: its setrlimit(2).
_OPEN_MAX = 10_240


def raise_open_files_limit() -> None:
    """Raises the soft limit to the hard limit, or to at least _OPEN_MAX if the hard limit is infinite.

    If the kernel refuses, nothing changes.
    """
    # Windows has neither the module nor such a limit.
    with contextlib.suppress(ImportError, ValueError, OSError):
        import resource

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        wanted = max(soft, _OPEN_MAX) if hard == resource.RLIM_INFINITY else hard
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
