"""Checks of a whole project, which change no object."""
