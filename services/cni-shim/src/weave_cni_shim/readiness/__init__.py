"""These modules decide whether an ADD would succeed."""
