"""The controllers of Services and of the other networking objects."""
