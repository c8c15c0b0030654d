"""The fine-tuning command, `python -m diloco.sft`. `__main__.py` is its entry point."""
