"""The CEL expressions of admission: those of policies, and the match conditions of webhooks. Pure.

`compiling` makes programs of them, `evaluating` runs those on a request, and `type_checking` compares them
with the kinds that a policy names. Source: k8s.io/apiserver/pkg/admission/plugin/{cel,policy/validating}.
"""
