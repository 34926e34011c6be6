"""Reads X.509 certificates and checks their chains as Go 1.24's crypto/x509 does.

Operators make the certificates of their webhooks and aggregated APIs themselves, and test them only against
Kubernetes 1.34, which is built with that version of Go. No library for Python agrees with it. OpenSSL refuses
a leaf whose subject equals its issuer's. `cryptography` cannot parse an explicitly encoded default such as
`CA:FALSE`, and accepts critical extensions that Go does not know. So the rules are here, and `cryptography`
only verifies signatures.

    der           reads ASN.1 elements
    certificate   parses one certificate, with `extensions` and `signatures`
    pem           finds the certificates in a caBundle
    names         the syntax of names, and matching a name against a host
    constraints   name constraints and certificate policies
    chains        finds a valid chain to a trusted certificate

`orchestra/security/pki/server_verification.py` and the validation of caBundles call this package.
`tests/integration/api/test_go_verifier.py` compares it with Go.
"""
