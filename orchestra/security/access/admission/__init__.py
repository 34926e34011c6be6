"""The admission plugins that depend on the caller, such as NodeRestriction and RBAC's escalation check.

`master/security.py` passes the plugins in `plugins.py` to the `ObjectStore` that serves the APIs. The store
cannot import them itself, because it is a lower layer. `certificate_signing.py` has the rules for
CertificateSigningRequests and their signer, and `validating_policies.py` connects admission policies to
roles.
"""
