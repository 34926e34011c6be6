"""The owners and modes of the files that a Compose project copies into ConfigMaps and Secrets."""
