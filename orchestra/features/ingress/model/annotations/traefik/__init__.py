"""Reads Traefik's annotations of Ingresses and Services, and the custom resources that they name.

See docs/how-to/ingress-traefik.md. `../parsing.py` imports only `names` until an Ingress needs more, and then
calls `router.read`, the place to start reading.

    router        an Ingress's annotations; `entry_points` and `version_1` have some of them
    services      the annotations of its Services, and ServersTransports
    tls_options   TLSOptions
    middlewares   Middlewares, which add themselves to a `chain`. The types are in `access`, `headers`,
                  `paths`, `redirects` and `traffic`.
    references    finds the custom resources, and `fields` reads their content
    patterns      Go's regular expressions and replacements
    tls_files     the certificates in Secrets and ConfigMaps
"""
