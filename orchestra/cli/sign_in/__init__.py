"""The commands for sign-in with an OpenID Connect provider.

    settings.py    `orchestra sign-in enable`, `disable` and `status`, for administrators
    login.py       `orchestra login` and `logout`, for users
    flows.py       the user's side of the code flow and of the device flow
    checks.py      asks each master (control plane server) about its providers, also for `orchestra doctor`
    pins.py        the short text by which a user's first login recognizes the cluster

`orchestra/client/logins.py` stores and renews the tokens.
"""
