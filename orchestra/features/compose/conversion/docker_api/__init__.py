"""The conversion's part in Docker's API: the mounts of its socket, and what it says about a container."""
