"""Keeps a project with its own data and images, and apart from those of other projects."""
