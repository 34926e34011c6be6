"""Pure functions, without I/O, that decide the next step of a claim, a volume, or a volume's copies."""
