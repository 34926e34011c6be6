"""`./scripts/soak`: runs a GitOps stack under load and faults for hours, and checks that nothing leaks."""
