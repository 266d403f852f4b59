"""Domain names in policies: the answers of resolvers, and what they teach."""
