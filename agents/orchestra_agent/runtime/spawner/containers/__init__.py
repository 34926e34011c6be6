"""Creates pod sandboxes and starts containers. `forker` runs before the fork, and `child` after it."""
