"""Converts what earlier releases stored to today's form, so that all other code knows only that form.

    store/    the masters' store, and objects that are restored from a backup
    node/     an agent's data directory
    user/     the files on a user's computer

Each migration is a module `mNNN_subject.py`, and leads to the format NNN. Data without a format number has
the format 0. The number is raised after the migration's last write, so a crash repeats the migration, and
every migration must be idempotent.
"""
