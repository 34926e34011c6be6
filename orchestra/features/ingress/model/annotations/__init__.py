"""Reads the annotations that Helm charts write for ingress-nginx and other ingress controllers.

Orchestra's built-in ingress controller honors them, so that such an Ingress works unchanged. Start reading at
`parsing`, the entry point. It gives a `reader` to each group of annotations in `nginx`, and the groups fill
the Ingress's `settings`. `control/ingresses` then turns these settings into routes for HAProxy.
The package `traefik` does the same for Traefik's annotations and middlewares.
"""
