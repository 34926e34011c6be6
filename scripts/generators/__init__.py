"""The sources and generators of the product's generated files."""
