"""What the framework adapters at the top of the package have in common."""
