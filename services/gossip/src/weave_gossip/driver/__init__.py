"""These modules feed the core, perform its effects, and keep what watchers see."""
