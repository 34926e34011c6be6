"""The CEL expressions of admission: ValidatingAdmissionPolicies, and the `matchConditions` of webhooks.

`variables` declares the variables that these expressions can use, `compiling` compiles them, `evaluating`
runs them for a request, and `type_checking` checks them against the schemas of the kinds that a policy
matches. The package does no I/O.

Source: k8s.io/apiserver/pkg/admission/plugin/{cel,policy/validating}.
"""
