"""Formats the answers of `orchestra why`, and their short forms for other commands, such as `doctor`."""
