"""RE2's regular expressions in Python, for platforms that have no wheel of `google-re2`.

Python's own `re` is no substitute: it has another syntax, and a user's pattern could keep it busy for years.
`syntax.py` translates a pattern into a nondeterministic automaton, which `program.py` runs in linear time.
"""
