"""`orchestra master` and `orchestra agent`: turns flags, variables and a file into their settings."""
