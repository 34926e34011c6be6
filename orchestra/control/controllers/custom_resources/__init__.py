"""The controllers of CustomResourceDefinitions."""
