"""The commands that act on the containers of a deployed project: they stop, start, signal and remove them."""
