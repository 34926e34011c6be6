"""OpenID Connect (OIDC): authentication of users by the ID tokens of an identity provider.

A master gets its providers from its `--oidc-*` flags or its `--authentication-config` file, as kube-apiserver
does, and from the cluster-wide setting that `orchestra sign-in enable` stores. This package is imported only
if there is a provider.

    user_info.py       appends claims from the UserInfo endpoint to an ID token
    discovery.py       reads a discovery document
    provider.py        one provider: its discovery document, its cached keys, and the verification of a token
    configuration.py   reads Kubernetes' AuthenticationConfiguration
    validation.py      checks the settings, with kube-apiserver's messages
    claims.py          maps a token's claims to a user
    signatures.py      parses a token, and checks its signature with the library joserfc
    fetching.py        bounded HTTPS requests to a provider
    stored.py          converts the cluster-wide setting, and encrypts its client secret
    settings.py        the settings of a provider
"""
