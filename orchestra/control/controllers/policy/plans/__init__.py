"""Pure functions, without I/O, that compute what the controllers in `policy` have to write."""
