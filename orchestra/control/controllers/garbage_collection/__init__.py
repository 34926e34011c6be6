"""The controllers that delete objects which are no longer needed."""
