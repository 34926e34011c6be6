"""The admission plugins that depend on the caller, such as NodeRestriction and RBAC's escalation check.

At startup, the API server passes the plugins in `plugins.py` to the `ObjectStore`, which carries out the
API's reads and writes. `certificate_signing.py` authorizes writes to CertificateSigningRequests. It also has
the code with which controllers sign certificates. `validating_policies.py` has the authorization checks of
ValidatingAdmissionPolicies, such as their CEL variable `authorizer`.
"""
