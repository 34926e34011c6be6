"""The web dashboard that every master serves below /dashboard/. `page/` has what the browser runs.

It hooks into `master/web.py`, the table of commands and `up`. The page gets its data from other APIs, above
all that of `diagnosis`. See docs/how-to/dashboard.md.
"""
