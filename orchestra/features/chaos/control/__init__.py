"""The masters' side of injected faults: the guards, the order for the target, and the stored records."""
