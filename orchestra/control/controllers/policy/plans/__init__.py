"""Pure functions, without I/O, that compute desired API objects for the controllers of the parent package."""
