"""`diloco.Worker`, and the session that synchronises the model between two steps."""
