"""Errors, the log, the bridge process and messages between ranks. Every subpackage uses them."""
