"""The decisions of the storage controllers: the next step of a claim, a volume, or its copies. Pure."""
