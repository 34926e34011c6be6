"""Reports that run Orchestra on folders of other projects' files: Helm charts and Compose files."""
