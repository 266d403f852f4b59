"""Which links this peer should have, and which peers are gone permanently."""
