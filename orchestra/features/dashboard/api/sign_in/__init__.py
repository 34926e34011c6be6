"""Signs browsers in through the cluster's OpenID Connect provider, at the host of the published dashboard.

The masters are the provider's client, both for the dashboard and for protected applications (see
`features/sign_in/model`). This package is imported at the first request that needs it, and only if the
cluster has a provider.
"""
