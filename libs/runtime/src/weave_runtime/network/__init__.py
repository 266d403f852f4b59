"""HTTP/1.1, TLS, and readable texts for network errors."""
