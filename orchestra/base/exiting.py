"""Shortens the exit of Orchestra's own programs."""

import atexit
import gc


def skip_last_collections() -> None:
    """Keeps Python from searching for cyclic garbage when this process exits.

    That search visits everything that the loaded modules hold, several times, and takes up to a fifth of a
    short program's processor time. Threads are still joined, exit handlers run and the standard streams are
    flushed. Only a program's entry point may call this, because a library must leave the collector alone.
    """
    atexit.register(gc.freeze)
