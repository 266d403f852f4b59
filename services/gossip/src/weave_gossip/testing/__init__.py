"""The fake of gossip, and a signer for tests and simulations. The service never imports them."""
