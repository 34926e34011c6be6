"""Signs users in with an OpenID Connect provider, from the command line and from a browser.

The core verifies the provider's tokens (`security/access/oidc`), and this feature gets them. It hooks into
`master/run.py`, `master/tree` and the tables of routes and commands. See docs/how-to/sign-in.md.
"""
