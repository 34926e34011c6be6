"""Makes images of folders, wheels and binaries, and moves images between registries and archives."""
