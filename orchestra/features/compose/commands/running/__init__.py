"""Runs the pod of `compose run`, from its creation to its removal."""
