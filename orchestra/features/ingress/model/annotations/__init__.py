"""Reads the annotations that Helm charts write for ingress-nginx and other ingress controllers.

Orchestra's built-in ingress controller honors them, so that such an Ingress works unchanged. Start at
`parsing`, which fills the Ingress's `settings`.
"""
