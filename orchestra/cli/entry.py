"""The entry point of the `orchestra` command.

Until the other modules are imported, Ctrl-C ends the process at once instead of with a traceback.
"""

import os
import signal
import sys

signal.signal(signal.SIGINT, signal.SIG_DFL)


def main() -> int:
    """Runs the command line and returns its exit code.

    Python decodes arguments, environment variables and file names with the locale's encoding. If that is not
    UTF-8, the process restarts itself in Python's UTF-8 mode, so that all machines decode them alike.
    """
    if sys.getfilesystemencoding() != "utf-8" and not sys.flags.utf8_mode:
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    if sys.argv[1:2] in (["master"], ["agent"]) and os.path.exists("/sys/fs/selinux/enforce"):
        from orchestra.base.system.selinux import leave_init_domain

        leave_init_domain()
    from orchestra.cli.main import main as run

    signal.signal(signal.SIGINT, signal.default_int_handler)
    code = run()
    if "asyncio" not in sys.modules:
        # Without asyncio there are no threads or child processes, and `run` has flushed standard output. So
        # skip the interpreter's shutdown, which would only take time.
        sys.stderr.flush()
        os._exit(code)
    return code
