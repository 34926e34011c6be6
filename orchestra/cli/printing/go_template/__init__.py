"""Implements `-o go-template`: Go's text/template language over JSON values, with kubectl's functions.

Start reading at `template.py`, which runs the tree that `parsing.py` builds from the tokens of `tokens.py`.
"""
