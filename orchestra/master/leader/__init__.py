"""The leader's components that need the store's backend or the machine, and so cannot be in `control`."""
