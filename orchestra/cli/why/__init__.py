"""Prints the answers of `orchestra why`, whole and in the short form of other commands."""
