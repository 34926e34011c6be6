"""Field documentation for pods."""
