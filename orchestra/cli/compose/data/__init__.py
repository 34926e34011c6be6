"""Looks after the data that a project has elsewhere: in other projects, and in Docker."""
