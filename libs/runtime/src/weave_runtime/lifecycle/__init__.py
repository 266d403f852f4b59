"""The process of a service, from its options and its start to its stop."""
