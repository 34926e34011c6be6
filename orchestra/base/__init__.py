"""The lowest layer: utilities that every other package may use. It imports no other package of Orchestra.

Start with `errors`, `clock` and `log`. `system` has helpers for the local machine, and `go_x509`
verifies certificates by the rules of Go's standard library.
"""
