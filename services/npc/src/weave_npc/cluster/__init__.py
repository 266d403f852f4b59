"""Objects of the Kubernetes API, and what npc adds to them."""
