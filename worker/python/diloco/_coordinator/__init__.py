"""`diloco.Coordinator`, which runs the native coordinator from a Python script."""
