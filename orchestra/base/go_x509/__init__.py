"""Reads X.509 certificates and checks their chains as Go 1.24's crypto/x509 does.

Operators make the certificates of their webhooks and aggregated APIs themselves, and test them only against
Kubernetes 1.34, which is built with that version of Go. No library for Python agrees with it. OpenSSL refuses
a leaf that has its authority's name. `cryptography` cannot parse an encoded default such as `CA:FALSE`, and
knows extensions that Go does not. So the rules are here, and `cryptography` only verifies signatures.

    der           reads ASN.1 elements
    certificate   parses one certificate, with `extensions` and `signatures`
    pem           finds the certificates in a caBundle
    names         the syntax of names, and the match of a host
    constraints   name constraints and certificate policies
    chains        finds a valid chain to a trusted certificate

`security/pki/server_verification.py` and the checks of CustomResourceDefinitions call this package.
`tests/integration/api/test_go_verifier.py` compares it with Go.
"""
