"""How a service reports its problems: in its status, or in a file while it does not serve."""
