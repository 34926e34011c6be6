"""Signs browsers in through the cluster's OpenID Connect provider, at the host of the published dashboard.

The masters (control plane servers) are the provider's client, both for the dashboard and for protected
applications (see `objects/browser_sign_in`). `../handler.py` imports this package at the first request that
needs it, and only if the cluster has a provider.

- `endpoints.py` answers the requests below /dashboard/sign-in/.
- `state.py` encrypts what a master has to remember while the browser is at the provider.
- `renewal.py` asks the provider whether the user of a dashboard session may stay signed in.
"""
