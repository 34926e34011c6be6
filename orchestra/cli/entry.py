"""The entry point of the `orchestra` command.

Until the other modules are imported, Ctrl-C ends the process at once instead of with a traceback.
"""

import os
import signal
import sys

signal.signal(signal.SIGINT, signal.SIG_DFL)


def main() -> int:
    """Runs the command line and returns its exit code.

    Python decodes arguments, variables and file names by the locale. If that is not UTF-8, the process
    restarts itself in Python's UTF-8 mode, so that names are the same on every machine of a cluster.
    """
    if sys.getfilesystemencoding() != "utf-8" and not sys.flags.utf8_mode:
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    from orchestra.base.startup.fast_imports import use_fast_imports
    from orchestra.base.startup.garbage_collection import pause_collections, skip_last_collections

    # To run faster, pause the cyclic garbage collector (commands that use asyncio resume it), load our own
    # modules with a quicker import hook, and skip the garbage collection at exit.
    pause_collections()
    use_fast_imports()
    from orchestra.cli.main import main as run

    skip_last_collections()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    code = run()
    if "asyncio" not in sys.modules:
        # Without asyncio there are no threads or child processes, and `run` has flushed standard output. So
        # skip the interpreter's shutdown, which would only take time.
        sys.stderr.flush()
        os._exit(code)
    return code
