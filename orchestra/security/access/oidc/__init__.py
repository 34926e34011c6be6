"""OpenID Connect (OIDC): authentication of users by the ID tokens of an identity provider.

A master gets its providers from its `--oidc-*` flags or its `--authentication-config` file, as kube-apiserver
does, and from the cluster-wide setting that `orchestra sign-in enable` stores. This package is imported only
if there is a provider. Start at `provider.py`.
"""
