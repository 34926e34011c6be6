"""Reads X.509 certificates and checks their chains as Go 1.24's crypto/x509 does.

The authors of webhooks and aggregated APIs generate their own certificates, and test them only against
Kubernetes, whose release 1.34 is built with that version of Go. No Python library accepts the same
certificates as Go. OpenSSL refuses a leaf whose subject equals its issuer's. `cryptography` cannot parse an
explicitly encoded default such as `CA:FALSE`, and accepts critical extensions that Go does not know. So this
package implements Go's rules, and uses `cryptography` only to verify signatures.

`tests/integration/api/test_go_verifier.py` compares it with Go.
"""
