"""The program behind deploy/quickstart. Start reading at __main__.py."""
