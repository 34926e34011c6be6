"""The admission plugins that depend on the caller, such as NodeRestriction and the check against escalation.

`master/security.py` gives those of `plugins.py` to the `ObjectStore` of the APIs. The store cannot import
them, because it is a lower layer. `certificate_signing.py` has the rules for CertificateSigningRequests and
their signer, and `validating_policies.py` connects admission policies to roles.
"""
