"""Which pod has which address. Start with `directory`."""
