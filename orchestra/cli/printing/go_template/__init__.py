"""Implements `-o go-template`: Go's text/template language over JSON values, with kubectl's functions."""
