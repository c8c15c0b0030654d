"""A self-signed certificate for a test's own server on 127.0.0.1."""

import ssl
import subprocess


def server_context(certificate):
    """Writes the certificate to this path and its key beside it, and returns their context."""
    key = f"{certificate}.key"
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=server -addext".split()
    names = ["subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    subprocess.run([*make, *names], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context
