"""What verbs share to name, find, read, build and change objects."""
