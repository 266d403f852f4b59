"""Domain names in policies. Import it only when a policy has one."""
