"""The commands that build container images and talk to registries, such as `orchestra push`."""
