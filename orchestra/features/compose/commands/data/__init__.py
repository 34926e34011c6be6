"""Looks after the data that a project has elsewhere: in other projects, in Docker and in local folders."""
