"""Converts what earlier releases stored to today's form, so that all other code knows only that form.

    store/    the masters' store, and objects that are restored from a backup
    node/     an agent's data directory

Each has a format number, and a module `mNNN_subject.py` for each migration, which leads to the format NNN.
Data without a number has the format 0. The number is raised after the migration's last write, so a crash
repeats the migration, and every migration must be idempotent.
"""
