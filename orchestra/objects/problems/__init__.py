"""`Problem`, and the problems of data, which masters, agents and commands all report."""
