"""TLS over TCP: certificates, trust, encrypted streams and their errors."""
