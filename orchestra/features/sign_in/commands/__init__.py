"""The commands for sign-in with an OpenID Connect provider: `sign-in`, `login` and `logout`.

`orchestra/client/logins.py` stores and renews the tokens.
"""
