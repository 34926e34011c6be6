"""`./scripts/systems`: one user's story, on a matrix of systems that are made from Debian's packages."""
