"""Code that builds container images and talks to registries."""
