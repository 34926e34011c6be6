"""Takes HAProxy from Debian's archive for a machine that has none, on any system and without apt."""
