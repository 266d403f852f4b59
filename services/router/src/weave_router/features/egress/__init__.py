"""The option `egress`. Only a node that uses it loads this package."""
