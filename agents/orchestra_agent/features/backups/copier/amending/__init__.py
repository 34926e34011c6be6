"""Amends a restic snapshot with the files that changed while restic was reading.

restic cannot read a tree as of one point in time, and has no command that replaces files in a snapshot. So
this package writes the changed chunks and directories itself, in restic's documented format ("References,
Design" in its manual). The leader runs `restic check` on the result.
"""
