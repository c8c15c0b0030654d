"""Finds a model's tensors and the parts that each rank holds, and copies their values."""
