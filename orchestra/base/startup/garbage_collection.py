"""Shortens the start and the exit of Orchestra's own programs, by skipping useless garbage collections.

While a program imports its modules, nearly every new object lives as long as the process. Python's cycle
collector would traverse them repeatedly, and find almost no garbage.
"""

import atexit
import gc


def pause_collections() -> None:
    """Switches the cycle collector off. A program that may run for long must call `resume_collections`.

    Only a program's entry point may call this, because a library must leave the collector alone.
    """
    gc.disable()


def resume_collections() -> None:
    """Switches the collector on again after `pause_collections`.

    `gc.freeze` excludes all objects that exist at this point from future collections.
    """
    if not gc.isenabled():
        gc.freeze()
        gc.enable()


def skip_last_collections() -> None:
    """Keeps Python from searching for cyclic garbage when this process exits.

    That search visits everything that the loaded modules hold, several times, and takes up to a fifth of a
    short program's processor time. Threads are still joined, exit handlers run and the standard streams are
    flushed. Only a program's entry point may call this, because a library must leave the collector alone.
    """
    atexit.register(gc.freeze)
